{{- $operator := dict "root" . "component" "site-operator" "name" "fedward-site-operator" "settings" .Values.operator }}
{{- /* The operator reads the certificate authority only when it starts. */}}
{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090" "fedward.io/checksum" (sha256sum .Values.hub.ca) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" (merge (dict "name" "fedward-site") $operator) | nindent 2 }}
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
    metadata: {{- include "fedward.podMetadata" (merge (dict "annotations" $annotations) $operator) | nindent 6 }}
    spec:
      serviceAccountName: fedward-site
      automountServiceAccountToken: true
      {{- include "fedward.componentPod" $operator | nindent 6 }}
      containers:
        - name: operator
          {{- include "fedward.container" (dict "root" . "image" "operator" "resources" .Values.operator.resources) | nindent 10 }}
          args:
            - site
            - --site={{ include "fedward.site" . }}
            - --federation={{ include "fedward.federation" . }}
            - --namespace={{ .Release.Namespace }}
            - --trainer-image={{ include "fedward.image" (dict "root" . "image" "trainer") }}
            - {{ include "fedward.podTemplate" (dict "root" . "resources" (.Values.inspection).resources) | printf "--pod-template=%s" | quote }}
            # Kubernetes replaces the variable in the trainer's arguments, because trainers have no DNS.
            - --gateway=$$(FEDWARD_GATEWAY_SERVICE_HOST):8443
            - --audit-log=fedward-gateway.{{ .Release.Namespace }}.svc:8443
            - --hub={{ include "fedward.hubAddress" . }}
            - --hub-ca=/etc/fedward/hub/ca.crt
            {{- with .Values.hub.serverName }}
            - --hub-server-name={{ . }}
            {{- end }}
            - --invitation=/etc/fedward/invitation/token
            {{- with .Values.gateway.state.storageClass }}
            - --storage-class={{ . }}
            {{- end }}
            {{- range .Values.networkPolicy.accepted }}
            - --accept-network-policy={{ . }}
            {{- end }}
            - --metrics=0.0.0.0:9090
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
            {{- with include "fedward.proxyEnv" . }}{{ . | nindent 12 }}{{ end }}
            {{- include "fedward.env" .Values.operator | indent 12 }}
          ports:
            - {name: metrics, containerPort: 9090}
          {{- include "fedward.probes" . | nindent 10 }}
          volumeMounts:
            - {name: hub, mountPath: /etc/fedward/hub, readOnly: true}
            - {name: invitation, mountPath: /etc/fedward/invitation, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: hub
          configMap: {name: fedward-hub-ca}
        - name: invitation
          secret:
            secretName: {{ .Values.invitation.existingSecret | default "fedward-invitation" | quote }}
            # Not needed any more once the site has joined.
            optional: true
            defaultMode: 0440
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
