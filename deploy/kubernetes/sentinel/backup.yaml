# Generated from the Helm chart by tools/render_manifests.py.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: redis-backup
  labels:
    app: redis-backup
spec:
  schedule: 0 3 * * *
  suspend: true
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app: redis-backup
        spec:
          enableServiceLinks: false
          securityContext:
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: backup
              image: gossamer
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop:
                    - ALL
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
              envFrom:
                - secretRef:
                    name: redis-backup
              command:
                - gossamer
              args:
                - backup
                - sentinel://$(SENTINEL_NAME)-0.$(SENTINEL_SERVICE),$(SENTINEL_NAME)-1.$(SENTINEL_SERVICE),$(SENTINEL_NAME)-2.$(SENTINEL_SERVICE)/mymaster
                - s3://backups/redis
                - --system=$(POD_NAMESPACE).$(NAME)
                - --keep=daily=7,weekly=4
                - --user=gossamer.$(NAME).$(POD_NAMESPACE)
                - --password-file=/run/secret/REDISCLI_AUTH
              resources:
                requests:
                  cpu: 50m
                  memory: 128Mi
              volumeMounts:
                - name: config
                  mountPath: /etc/gossamer
                  readOnly: true
                - name: secret
                  mountPath: /run/secret
                  readOnly: true
                - name: tmp
                  mountPath: /tmp
          volumes:
            - name: config
              configMap:
                name: redis
            - name: secret
              secret:
                secretName: redis
            - name: tmp
              emptyDir: {}
