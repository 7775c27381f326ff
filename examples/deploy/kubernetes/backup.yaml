# A full backup every night, kept for a week. Copy the volume out of the Kubernetes cluster too.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: aspen-backups
  namespace: aspen
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: aspen-backup
  namespace: aspen
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: aspen
              imagePullPolicy: IfNotPresent
              command: [sh, -ec]
              # Old backups are deleted only after a new one has passed its check.
              args:
                - |
                  ASPEN_CONNECT=$$(aspen auth ticket --admin)
                  export ASPEN_CONNECT
                  backup=/backups/backup-$$(date -u +%Y%m%dT%H%M%S)
                  aspen backup "$backup"
                  aspen backup check "$backup"
                  find /backups -maxdepth 1 -name 'backup-*' -mtime +6 -exec rm -r {} +
              envFrom:
                - configMapRef:
                    name: aspen
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secret, mountPath: /etc/aspen, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: aspen-backups
            - name: secret
              secret:
                secretName: aspen
