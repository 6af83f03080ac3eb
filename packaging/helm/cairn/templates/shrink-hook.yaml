{{- if include "cairn.isCluster" . }}
{{- $options := list "--before-restart" }}
{{- /* Argo CD renders each sync as an install, and also runs this hook before the first one. The Secrets may come later. */}}
{{- if .Release.IsInstall }}
{{- $options = append $options "--new-unless-set=INSTALLED_MODE" }}
{{- end }}
{{- if include "cairn.hasOldTool" . }}
{{- $options = list }}
{{- end }}
# Moves the slots away from the pods that Helm is about to remove, and waits until each shard can do without the pod
# that restarts first. If this fails, Helm changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "cairn.name" . }}-shrink
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 0
  {{- include "cairn.job" (dict "root" . "command" "shrink" "options" $options "hasOptionalSecrets" .Release.IsInstall) | nindent 2 }}
{{- end }}
