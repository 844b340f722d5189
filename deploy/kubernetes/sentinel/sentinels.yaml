# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis-sentinel
  labels:
    app: redis-sentinel
spec:
  serviceName: redis-sentinels
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  minReadySeconds: 5
  selector:
    matchLabels:
      app: redis-sentinel
  template:
    metadata:
      labels:
        app: redis-sentinel
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app: redis-sentinel
                topologyKey: kubernetes.io/hostname
              weight: 50
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app: redis-sentinel
                topologyKey: topology.kubernetes.io/zone
              weight: 10
      automountServiceAccountToken: false
      containers:
        - args:
            - --topology=sentinel
            - --user=gossamer.$(NAME).$(POD_NAMESPACE)
            - --servers=$(NAME)-{}.$(NODES_SERVICE).$(POD_NAMESPACE).svc
            - --sentinels=$(SENTINEL_NAME)-{}.$(SENTINEL_SERVICE).$(POD_NAMESPACE).svc
            - --name=$(POD_NAME).$(SENTINEL_SERVICE).$(POD_NAMESPACE).svc
            - --ip=$(POD_IP)
            - --node=$(NODE_NAME)
            - --stop-within=60s
          command:
            - gossamer
            - pod
            - sentinel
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
          image: gossamer
          imagePullPolicy: IfNotPresent
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /live
              port: status
            periodSeconds: 20
            timeoutSeconds: 10
          name: sentinel
          ports:
            - containerPort: 26379
              name: sentinel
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
              memory: 192Mi
            requests:
              cpu: 50m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - mountPath: /data
              name: data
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
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: redis-sentinel
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      volumes:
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
            storage: 64Mi
