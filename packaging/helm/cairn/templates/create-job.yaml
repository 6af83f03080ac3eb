{{- if include "cairn.isCluster" . }}
{{- $spec := include "cairn.job" (dict "root" . "command" "create" "timeoutFactor" 10) }}
# Joins new pods, and gives new shards their slots.
# It is no hook of Helm: `helm install --wait` would run a hook only when the pods are ready, and they need this Job for that.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job runs once and cannot change. So each revision and each spec has another name.
  name: {{ include "cairn.name" . }}-create-{{ printf "%d %s" .Release.Revision $spec | sha256sum | trunc 8 }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  # Under Argo CD, the revision is always 1. As a hook, the Job still runs in each sync, while the pods start.
  annotations:
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  # The command waits and retries by itself. So a failure needs the user, and Helm should report it at once.
  backoffLimit: 0
  {{- $spec | nindent 2 }}
{{- end }}
