{{/*
The StatefulSet of the servers or of the Sentinels. A map:
  root, role, suffix  as for gossamer.pod
  pod                 the YAML of what is particular to its pods
  service             the suffix of its headless Service
  replicas            0 if the agent sets the number
  size                of each volume
  annotations
*/}}
{{- define "gossamer.statefulSet" -}}
{{- $ := .root -}}
{{- $name := print (include "gossamer.name" $) .suffix -}}
{{- $installed := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name -}}
{{- $template := include "gossamer.pod" (list $ .role .suffix .pod) -}}
{{- $checksum := fromYaml $template | toJson | sha256sum -}}
{{- $installedChecksum := dig "metadata" "annotations" "gossamer/pod-checksum" "" $installed -}}
{{- $isRolling := ne ($.Values.updateStrategy | default "") "OnDelete" -}}
{{- if $installed -}}
{{- $mayBeOutdated := or (ne $checksum $installedChecksum) (eq (dig "spec" "updateStrategy" "type" "" $installed) "OnDelete") -}}
{{- include "gossamer.checkPods" (dict "root" $ "role" .role "name" $name "installed" (int $installed.spec.replicas) "wanted" .replicas "restarts" (and $isRolling $mayBeOutdated)) -}}
{{- end -}}
{{- $annotations := merge (dict "gossamer/pod-checksum" $checksum) (.annotations | default dict) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "gossamer.metadata" (list $ .suffix (get ($.Values.roles | default dict) .role) (dict "annotations" $annotations)) | nindent 2 }}
spec:
  serviceName: {{ include "gossamer.name" $ }}{{ .service }}
  {{- with .replicas }}
  replicas: {{ . }}
  {{- end }}
  podManagementPolicy: Parallel
  {{- /* OnDelete forbids `rollingUpdate`, which Helm removes only if a manifest has set it, or, with client-side apply, if it is null. */}}
  updateStrategy:
    {{- if $isRolling }}
    type: RollingUpdate
    rollingUpdate: {partition: 0}
    {{- else }}
    type: OnDelete
    {{- if and $installed (not $installedChecksum) }}
    rollingUpdate: null
    {{- end }}
    {{- end }}
  {{- if ne $.Values.topology "standalone" }}
  minReadySeconds: 5
  {{- end }}
  selector:
    matchLabels: {app: {{ $name }}}
  template: {{- $template | nindent 4 }}
  {{- if $.Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "gossamer.storageClass" (list $ $installed) }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .size | quote }}}
  {{- end }}
{{- end -}}

{{/*
The class of a claim template: empty for the cluster's default, "-" for none. It cannot change, so a global one is only for a
new StatefulSet. A list: the root context, and the installed StatefulSet.
*/}}
{{- define "gossamer.storageClass" -}}
{{- $ := first . -}}
{{- $volumes := $.Values.persistence -}}
{{- $global := include "gossamer.globalString" (list $ "storageClass") -}}
{{- $default := include "gossamer.globalString" (list $ "defaultStorageClass") -}}
{{- if $volumes.storageClass -}}
{{- $volumes.storageClass -}}
{{- else if last . -}}
{{- range dig "spec" "volumeClaimTemplates" list (last .) -}}
{{- if hasKey .spec "storageClassName" }}{{ .spec.storageClassName | default "-" }}{{ end -}}
{{- end -}}
{{- else if not $volumes.ignoreGlobalClass -}}
{{- if $global -}}
{{- if not (include "gossamer.keepsFirstLayout" $) }}{{ $global }}{{ end -}}
{{- else if $default -}}
{{- /* Charts up to 0.4.0 did not read it, and only a cluster can show that the StatefulSet is new. */ -}}
{{- if include "gossamer.seesCluster" $ }}{{ $default }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Refuses an upgrade that would stop a ready pod while others are down. The controller replaces pods from the highest
ordinal down, and waits only for higher ones.
*/}}
{{- define "gossamer.checkPods" -}}
{{- $kept := min .installed (.wanted | default .installed) | int -}}
{{- if or .restarts (lt $kept .installed) -}}
{{- $down := list -}}
{{- $removesReady := false -}}
{{- range $ordinal := until .installed -}}
{{- $name := printf "%s-%d" $.name $ordinal -}}
{{- $pod := lookup "v1" "Pod" $.root.Release.Namespace $name -}}
{{- $isReady := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end -}}
{{- end -}}
{{- if ge $ordinal $kept -}}
{{- $removesReady = or $removesReady $isReady -}}
{{- else if not $isReady -}}
{{- $down = append $down $name -}}
{{- else if and $down $.restarts -}}
{{- fail (printf "this upgrade would restart %s while these pods are not ready: %s. Wait for them, or set updateStrategy=OnDelete and delete the pods yourself, those that are not ready first (from chart 0.3.0, Helm 4 needs --server-side=false for that)" $name (join ", " $down)) -}}
{{- end -}}
{{- end -}}
{{- if and $removesReady (eq (len $down) $kept) -}}
{{- fail (printf "this upgrade would remove the only ready pods: wait for one of %s" (join ", " $down)) -}}
{{- end -}}
{{- $left := sub $kept (max (len $down) (ternary 1 0 .restarts)) -}}
{{- if and $removesReady (eq .role "server") (include "gossamer.isOneQuorum" .root) (le (mul 2 $left) .installed) -}}
{{- fail (printf "this upgrade would leave %d of the quorum's %d members running: remove members in smaller steps, while the others are ready, and in an upgrade that restarts no pod" $left .installed) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* What an upgrade cannot change, as annotations of the StatefulSet. */}}
{{- define "gossamer.fixed" -}}
{{- $volumes := .Values.persistence -}}
gossamer/topology: {{ .Values.topology }}
gossamer/tls: {{ .Values.tls.enabled | quote }}
gossamer/persistence: {{ ternary (trim (printf "%s %s" $volumes.size $volumes.storageClass)) "none" $volumes.enabled | quote }}
{{- if eq .Values.topology "sentinel" }}
gossamer/primary-name: {{ .Values.sentinel.primaryName | quote }}
{{- end }}
{{- end -}}
