# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: redis-agent
  labels:
    app: redis-agent
spec:
  replicas: 1
  strategy:
    type: Recreate
  progressDeadlineSeconds: 86400
  selector:
    matchLabels:
      app: redis-agent
  template:
    metadata:
      labels:
        app: redis-agent
    spec:
      automountServiceAccountToken: false
      containers:
        - args:
            - --topology=cluster
            - --user=gossamer.$(NAME).$(POD_NAMESPACE)
            - --servers=$(NAME)-{}.$(NODES_SERVICE).$(POD_NAMESPACE).svc
            - --ip=$(POD_IP)
            - --dns=$(NODES_SERVICE):6379
            - --shards=3
            - --replicas=1
          command:
            - gossamer
            - pod
            - agent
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
          image: gossamer
          imagePullPolicy: IfNotPresent
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /live
              port: status
            periodSeconds: 20
            timeoutSeconds: 10
          name: agent
          ports:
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
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 40Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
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
      serviceAccountName: default
      volumes:
        - configMap:
            name: redis
          name: config
        - name: secret
          secret:
            secretName: redis
