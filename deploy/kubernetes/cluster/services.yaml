# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redis
  labels:
    app: redis
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: redis
---
apiVersion: v1
kind: Service
metadata:
  name: redis-nodes
  labels:
    app: redis-nodes
spec:
  clusterIP: None
  ports:
    - name: redis
      port: 6379
    - name: bus
      port: 16379
  publishNotReadyAddresses: true
  selector:
    app: redis
---
apiVersion: v1
kind: Service
metadata:
  name: redis
  labels:
    app: redis
spec:
  ports:
    - name: redis
      port: 6379
  selector:
    app: redis
  type: ClusterIP
