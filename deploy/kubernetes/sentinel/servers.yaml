apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
  labels: {app: redis}
spec:
  serviceName: redis-nodes
  replicas: 3
  podManagementPolicy: Parallel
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
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: redis}
      containers:
        - name: redis
          image: gossamer
          command: [sh, /etc/gossamer/start-server.sh]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: SENTINELS, value: "3"} # the replicas of sentinels.yaml
          envFrom: # REDISCLI_AUTH
            - secretRef: {name: redis}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec:
              command: [gossamer, cli, -e, ping]
            periodSeconds: 10
            timeoutSeconds: 5
          lifecycle:
            preStop: # the Sentinels promote a replica before the server ends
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
