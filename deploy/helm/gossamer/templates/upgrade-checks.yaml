{{- /* What an installed release cannot change. Without a cluster, `lookup` finds nothing. */ -}}
{{- $v := .Values }}
{{- $name := include "gossamer.name" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $installed := dig "metadata" "annotations" "gossamer/topology" $v.topology . }}
{{- $isConversion := and (eq $installed "sentinel") (eq $v.topology "group") }}
{{- if $isConversion }}
{{- $primary := dig "metadata" "annotations" "gossamer/primary-name" $v.sentinel.primaryName . }}
{{- if or (ne (include "gossamer.servers" $ | int) (int .spec.replicas)) (ne (include "gossamer.groupName" $) $primary) }}
{{- fail (printf "a group begins with the installed servers, at least three, and their name: set group.members=%d,group.name=%s" (int .spec.replicas) $primary) }}
{{- end }}
{{- if eq ($v.updateStrategy | default "") "OnDelete" }}
{{- fail "the change to a group must restart the servers: set updateStrategy=RollingUpdate" }}
{{- end }}
{{- else if ne $installed $v.topology }}
{{- fail (printf "the release has the topology %s: install a new one, and copy the data with `gossamer restore`" $installed) }}
{{- end }}
{{- $reinstall := "uninstall the release and install it again, which keeps the volumes and the passwords" }}
{{- $advice := dict "gossamer/tls" (printf "tls.enabled cannot change while pods run, as they could not reach each other: %s" $reinstall) }}
{{- $_ := set $advice "gossamer/persistence" "Kubernetes cannot change persistence in a StatefulSet: to enlarge the volumes, edit their claims" }}
{{- $_ := set $advice "gossamer/primary-name" "sentinel.primaryName cannot be changed: the Sentinels' state is stored under it" }}
{{- $annotations := .metadata.annotations | default dict }}
{{- range $key, $wanted := omit (include "gossamer.fixed" $ | fromYaml) "gossamer/topology" }}
{{- if ne (dig $key $wanted $annotations) $wanted }}
{{- fail (printf "%s (installed: %s)" (get $advice $key) (get $annotations $key)) }}
{{- end }}
{{- end }}
{{- if and (eq $v.topology "sentinel") (eq $v.durability "quorum") (le (mul 2 (add1 $v.sentinel.replicas)) (int .spec.replicas)) }}
{{- fail "a quorum needs more than half of its present members: lower sentinel.replicas in smaller steps" }}
{{- end }}
{{- if and (eq $v.topology "group") (le (mul 2 (include "gossamer.servers" $)) (int .spec.replicas)) }}
{{- fail "a quorum needs more than half of its present members: lower group.members in smaller steps" }}
{{- end }}
{{- if eq $v.topology "cluster" }}
{{- /* Kubernetes resets `replicas` to 1 when a manifest drops it. A rollback is not checked, so both directions are refused. */}}
{{- range dig "spec" "template" "spec" "containers" list (lookup "apps/v1" "Deployment" $.Release.Namespace (print $name "-agent")) }}
{{- if and $.Release.IsUpgrade (eq .name "agent") (ne (has "--statefulset=$(NAME)" .args) $v.cluster.agentScales) }}
{{- fail (printf "cluster.agentScales cannot change, as that or its rollback would remove all pods but one: %s" $reinstall) }}
{{- end }}
{{- end }}
{{- $count := include "gossamer.servers" $ | int }}
{{- if and (not $v.cluster.agentScales) (lt $count (int .spec.replicas)) }}
{{- fail (printf "this would remove pods that may have data: empty those from %s-%d on, run `kubectl scale statefulset %s --replicas=%d`, and try again" $name $count $name $count) }}
{{- end }}
{{- end }}
{{- else }}
{{- if .Release.IsUpgrade }}
{{- /* An unmarked StatefulSet may belong to another alias of a subchart. */}}
{{- $unmarked := empty (include "gossamer.isSubchart" .) | ternary .Chart.Name "" }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $annotations := .metadata.annotations | default dict }}
{{- if and (include "gossamer.isOfRelease" (list $ .)) (hasKey $annotations "gossamer/topology") (eq (dig "gossamer/chart" $unmarked $annotations) $.Chart.Name) }}
{{- fail (printf "the new name %s would replace the servers with empty ones: set fullnameOverride=%s" $name .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if eq $v.topology "sentinel" }}
{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-sentinel" $name)) }}
{{- $installed := .spec.resources.requests.storage }}
{{- if ne (include "gossamer.number" $installed | ceil) (include "gossamer.number" $v.sentinel.storageSize | ceil) }}
{{- fail (printf "Kubernetes cannot change sentinel.storageSize in a StatefulSet: to enlarge the volumes, edit their claims (installed: %s)" $installed) }}
{{- end }}
{{- end }}
{{- end }}
