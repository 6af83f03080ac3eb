{{- if include "cairn.isCluster" . }}
{{- /* Argo CD keeps only one of two objects with the same name. It renders without a connection, so each lookup is empty. */}}
{{- $isHelm := lookup "apps/v1" "StatefulSet" .Release.Namespace "" | empty | not }}
{{- range $isHook := $isHelm | ternary (list false true) (list false) }}
---
# A pod of `cairn cluster create` starts only while this ConfigMap has the key of its layout.
# So a late pod of an earlier revision cannot fill the shards that an upgrade removes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" $ }}-layout
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "cairn.labels" $ | nindent 4 }}
  annotations:
    {{- if $isHook }}
    # This copy is a hook, so Helm deletes the old ConfigMap before `cairn cluster shrink` runs.
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- else }}
    # Argo CD replaces the ConfigMap before `cairn cluster shrink` runs.
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/sync-wave: "-1"
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
    {{- end }}
data:
  {{ include "cairn.layoutKey" $ }}: current
{{- end }}
{{- end }}
