# Tells the hook that the release is installed, so pods that do not answer may have keys.
# Kubernetes refuses a change of the mode. So a sync of Argo CD, which cannot look at the release, ends before it deletes the pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-mode
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
immutable: true
data:
  mode: {{ include "cairn.mode" . }}
