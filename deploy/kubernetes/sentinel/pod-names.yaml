# Kustomize renames what a Role names only if it is a ConfigMap. These are never applied.
# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-0
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-1
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-2
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-3
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-4
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-5
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-6
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-7
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-8
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-9
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-10
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-11
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-12
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-13
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-14
  annotations:
    config.kubernetes.io/local-config: 'true'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-15
  annotations:
    config.kubernetes.io/local-config: 'true'
