{{- $operator := dict "root" . "component" "hub-operator" "name" "fedward-hub-operator" "settings" .Values.operator }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" (merge (dict "name" "fedward-hub") $operator) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "fedward.metadata" (merge (include "fedward.pinnedImages.metadata" . | fromYaml) $operator) | nindent 2 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels: {{- include "fedward.selector" $operator | nindent 6 }}
  template:
    metadata: {{- include "fedward.podMetadata" (merge (dict "annotations" (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090")) $operator) | nindent 6 }}
    spec:
      serviceAccountName: fedward-hub
      automountServiceAccountToken: true
      {{- include "fedward.componentPod" $operator | nindent 6 }}
      containers:
        - name: operator
          {{- include "fedward.container" (dict "root" . "image" "operator" "resources" .Values.operator.resources) | nindent 10 }}
          args:
            - hub
            - --federation={{ include "fedward.domain" . }}
            - --namespace={{ .Release.Namespace }}
            - --address={{ include "fedward.address" . }}
            - --authority-secret={{ include "fedward.authoritySecret" . }}
            {{- if not .Values.authority.existingSecret }}
            - --make-authority
            {{- end }}
            {{- range without (include "fedward.researchNamespaces" . | splitList ",") "*" }}
            - --research-namespace={{ . }}
            {{- end }}
            - --aggregator-image={{ include "fedward.image" (dict "root" . "image" "aggregator") }}
            - --trainer-image={{ include "fedward.image" (dict "root" . "image" "trainer") }}
            - {{ include "fedward.podTemplate" (dict "root" . "resources" .Values.aggregator.resources) | printf "--pod-template=%s" | quote }}
            {{- with .Values.aggregator.storageClass }}
            - --storage-class={{ . }}
            {{- end }}
            - --storage={{ .Values.aggregator.storage }}
            {{- /* Only false turns a limit off. A null leaves it on. */}}
            {{- if ne (toString .Values.aggregator.fitStorage) "false" }}
            - --fit-storage
            {{- end }}
            {{- if ne (toString .Values.networkPolicy.verify) "false" }}
            - --verify-isolation
            {{- end }}
            - --site-certificate-life={{ .Values.sites.certificateLife }}
            - {{ printf "--scrapers=%s" (toJson .Values.networkPolicy.scrapers) | quote }}
            {{- if .Values.tracking.enabled }}
            - --tracker-image={{ include "fedward.image" (dict "root" . "image" "tracker") }}
            - {{ printf "--tracking-egress=%s" (concat (include "fedward.trackerToDNS" . | fromYamlArray) (include "fedward.toTrackingServers" . | fromYamlArray) | toJson) | quote }}
            {{- end }}
            - --metrics=0.0.0.0:9090
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
            {{- include "fedward.env" .Values.operator | indent 12 }}
          ports:
            - {name: metrics, containerPort: 9090}
          {{- include "fedward.probes" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata: {{- include "fedward.metadata" $operator | nindent 2 }}
spec:
  selector: {{- include "fedward.serviceSelector" $operator | nindent 4 }}
  ports:
    - {name: metrics, port: 9090, targetPort: metrics}
---
# Read by the fedward command, and by the next upgrade.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "fedward.metadata" (merge (dict "name" "fedward-hub") $operator) | nindent 2 }}
data:
  federation: {{ include "fedward.domain" . | quote }}
  address: {{ include "fedward.address" . | quote }}
  authority: {{ include "fedward.authoritySecret" . | quote }}
  researchNamespaces: {{ include "fedward.researchNamespaces" . | quote }}
