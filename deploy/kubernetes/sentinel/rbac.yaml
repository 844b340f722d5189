# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: redis
  labels:
    app: redis
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: redis
  labels:
    app: redis
rules:
  - apiGroups:
      - ''
    resources:
      - pods
    resourceNames:
      - redis-0
      - redis-1
      - redis-2
      - redis-3
      - redis-4
      - redis-5
      - redis-6
      - redis-7
      - redis-8
      - redis-9
      - redis-10
      - redis-11
      - redis-12
      - redis-13
      - redis-14
      - redis-15
    verbs:
      - get
      - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: redis
  labels:
    app: redis
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: redis
subjects:
  - kind: ServiceAccount
    name: redis
