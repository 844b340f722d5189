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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redis-sentinel
  labels:
    app: redis-sentinel
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: redis-sentinel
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
  publishNotReadyAddresses: true
  selector:
    app: redis
    gossamer/role: primary
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  name: redis-replicas
  labels:
    app: redis-replicas
spec:
  ports:
    - name: redis
      port: 6379
  selector:
    app: redis
    gossamer/role: replica
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  name: redis-sentinels
  labels:
    app: redis-sentinels
spec:
  clusterIP: None
  ports:
    - name: sentinel
      port: 26379
  publishNotReadyAddresses: true
  selector:
    app: redis-sentinel
