{{- if .Values.cluster.enabled }}
# One budget for all shards, because an election needs a majority of the primaries.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "cairn.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cairn.serverLabels" . | nindent 6 }}
{{- end }}
