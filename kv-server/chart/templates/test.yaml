# For `helm test`: succeeds if the members can be reached by their names, and are healthy. It writes no key.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "kv.name" . }}-test
  namespace: {{ quote .Release.Namespace }}
  {{- $metadata := include "kv.helperMetadata" (list . "test") | fromYaml }}
  {{- /* The pod stays until the next test, for `helm test --logs`. */}}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- merge (dict "annotations" $hook) $metadata | toYaml | nindent 2 }}
spec:
  {{- include "kv.clientPod" (list . "test" (list "status" "--check" "--members") 15) | nindent 2 }}
