{{- $storage := .Values.coordinator.storage }}
{{- if and .Values.coordinator.enabled $storage.provisioner }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote $storage.className }}
  labels:
    {{- include "tidewater.labels" (list . "coordinator") | nindent 4 }}
  annotations:
    {{- include "tidewater.keep" . | nindent 4 }}
provisioner: {{ quote $storage.provisioner }}
# The scheduler spreads the pods over zones, and the disks follow.
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
{{- with $storage.parameters }}
parameters:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $storage.allowedTopologies }}
allowedTopologies:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
