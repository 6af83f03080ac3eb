{{- if and (include "cairn.isCluster" .) .Values.cluster.joinSchedule }}
# Joins pods that have lost their volumes, and finishes the work of a failed Job. It leaves a complete cluster as it is.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "cairn.name" . }}-join
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.cluster.joinSchedule }}
  # A pod with an earlier layout never starts, and must not block the later runs.
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      {{- include "cairn.job" (dict "root" . "command" "create") | nindent 6 }}
{{- end }}
