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
          automountServiceAccountToken: false
          containers:
            - args:
                - backup
                - $(NAME):6379
                - s3://backups/redis
                - --system=$(POD_NAMESPACE).$(NAME)
                - --keep=daily=7,weekly=4
                - --user=gossamer.$(NAME).$(POD_NAMESPACE)
                - --password-file=/run/secret/REDISCLI_AUTH
              command:
                - gossamer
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
              envFrom:
                - secretRef:
                    name: redis-backup
              image: gossamer
              imagePullPolicy: IfNotPresent
              name: backup
              resources:
                requests:
                  cpu: 50m
                  memory: 128Mi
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
                - mountPath: /tmp
                  name: tmp
          enableServiceLinks: false
          restartPolicy: Never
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
            - emptyDir: {}
              name: tmp
