{{- /*
Renders nothing. It counts the subcharts that chart 0.3.0 would have given the release's name, for gossamer.keepsFirstLayout.
Helm renders deeper paths first, so all are counted before any is named. .Release is the only map that they share.
*/ -}}
{{- if and (include "gossamer.hasFirstValues" .) (not .Values.fullnameOverride) -}}
{{- $_ := set .Release "gossamer.unnamed" (add1 (get .Release "gossamer.unnamed" | default 0)) -}}
{{- end -}}
