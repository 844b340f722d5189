# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis
  labels:
    app: redis
  annotations:
    gossamer/topology: sentinel
spec:
  serviceName: redis-nodes
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  minReadySeconds: 5
  selector:
    matchLabels:
      app: redis
  template:
    metadata:
      labels:
        app: redis
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app: redis
                topologyKey: kubernetes.io/hostname
              weight: 50
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app: redis
                topologyKey: topology.kubernetes.io/zone
              weight: 10
      automountServiceAccountToken: true
      containers:
        - args:
            - --topology=sentinel
            - --user=gossamer.$(NAME).$(POD_NAMESPACE)
            - --servers=$(NAME)-{}.$(NODES_SERVICE).$(POD_NAMESPACE).svc
            - --sentinels=$(SENTINEL_NAME)-{}.$(SENTINEL_SERVICE).$(POD_NAMESPACE).svc
            - --name=$(POD_NAME).$(NODES_SERVICE).$(POD_NAMESPACE).svc
            - --ip=$(POD_IP)
            - --node=$(NODE_NAME)
            - --memory-limit=$(MEMORY_LIMIT)
            - --maxmemory-percent=50
            - --stop-within=60s
            - --role-label=gossamer/role
          command:
            - gossamer
            - pod
            - server
          env:
            - name: PYTHONUNBUFFERED
              value: '1'
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: NAME
              value: redis
            - name: NODES_SERVICE
              value: redis-nodes
            - name: SENTINEL_NAME
              value: redis-sentinel
            - name: SENTINEL_SERVICE
              value: redis-sentinels
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  key: REDISCLI_AUTH
                  name: redis
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: MEMORY_LIMIT
              valueFrom:
                resourceFieldRef:
                  divisor: '1'
                  resource: limits.memory
          image: gossamer
          imagePullPolicy: IfNotPresent
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /live
              port: status
            periodSeconds: 20
            timeoutSeconds: 10
          name: redis
          ports:
            - containerPort: 6379
              name: redis
            - containerPort: 9379
              name: status
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /ready
              port: status
            periodSeconds: 3
            timeoutSeconds: 5
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - mountPath: /data
              name: data
            - mountPath: /run/gossamer
              name: run
            - mountPath: /etc/gossamer
              name: config
              readOnly: true
            - mountPath: /run/secret
              name: secret
              readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: redis
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: redis
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - emptyDir:
            medium: Memory
          name: run
        - configMap:
            name: redis
          name: config
        - name: secret
          secret:
            secretName: redis
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 4Gi
