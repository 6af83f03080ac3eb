{{- if .Values.cluster.enabled }}
# A pod of `cairn cluster create` starts only while this ConfigMap has the key of its layout.
# So a late pod of an earlier revision cannot fill the shards that an upgrade removes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-layout
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
data:
  {{ include "cairn.layoutKey" . }}: current
---
# This hook has the same name, so Helm deletes the ConfigMap above before `cairn cluster shrink` runs.
# Helm creates it again when it applies the new revision.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-layout
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
