{{- if .Values.cluster.enabled }}
# Moves the slots away from the pods that Helm is about to remove. If this fails, Helm changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "cairn.name" . }}-shrink
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  {{- include "cairn.job" (dict "root" . "command" "shrink") | nindent 2 }}
{{- end }}
