{{- if .Values.cluster.enabled }}
{{- range $isHook := list false true }}
---
# A pod of `cairn cluster create` starts only while this ConfigMap has the key of its layout.
# So a late pod of an earlier revision cannot fill the shards that an upgrade removes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" $ }}-layout
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "cairn.labels" $ | nindent 4 }}
  {{- if $isHook }}
  # This copy is a hook, so Helm deletes the old ConfigMap before `cairn cluster shrink` runs.
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
data:
  {{ include "cairn.layoutKey" $ }}: current
{{- end }}
{{- end }}
