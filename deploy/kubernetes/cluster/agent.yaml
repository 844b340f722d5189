# Creates the cluster, and repairs it when pods come, go, or return with other addresses. It needs no rights in Kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: redis-agent
  labels: {app: redis-agent}
spec:
  replicas: 1
  selector:
    matchLabels: {app: redis-agent}
  template:
    metadata:
      labels: {app: redis-agent}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: gossamer
          command: [gossamer, cluster, join, --dns, "redis-nodes:6379", --shards, "3", --replicas, "1"]
          env:
            - name: PYTHONUNBUFFERED
              value: "1"
          envFrom: # REDISCLI_AUTH
            - secretRef: {name: redis}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 20m, memory: 40Mi}
            limits: {memory: 128Mi}
