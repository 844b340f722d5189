apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
  labels: {app: redis}
spec:
  serviceName: redis-nodes
  replicas: 6
  podManagementPolicy: Parallel # the nodes need one another
  selector:
    matchLabels: {app: redis}
  template:
    metadata:
      labels: {app: redis}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # do not count nodes that the pods cannot use
          labelSelector:
            matchLabels: {app: redis}
      containers:
        - name: redis
          image: gossamer
          # The password comes by standard input, where nobody else on the machine reads it.
          # The agent reads the pod's ordinal from the host name, and its machine from the node name.
          command:
            - sh
            - -c
            - |
              exec gossamer serve /etc/gossamer/server.conf --cluster-announce-ip "$POD_IP" - <<END
              requirepass $REDISCLI_AUTH
              masterauth $REDISCLI_AUTH
              cluster-announce-hostname $POD_NAME.redis-nodes.$POD_NAMESPACE.svc
              cluster-announce-human-nodename ${POD_NAME}_on_$NODE_NAME
              END
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          envFrom: # REDISCLI_AUTH
            - secretRef: {name: redis}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: bus, containerPort: 16379}
          # Ready is who answers. To wait for a healthy cluster would wait for ever: it needs the nodes first.
          readinessProbe:
            exec:
              command: [gossamer, cli, -e, ping]
            periodSeconds: 10
            timeoutSeconds: 5
          lifecycle:
            preStop: # a replica takes over before the server ends, so that no write is lost and nobody waits for a timeout
              exec:
                command: [gossamer, failover, "127.0.0.1:6379", --step-down, --yes, --wait, "30"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 1536Mi} # maxmemory, what a saving child copies, and buffers
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/gossamer}
      volumes:
        - name: config
          configMap: {name: redis}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
