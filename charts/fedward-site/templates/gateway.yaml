{{- $gateway := dict "root" . "component" "gateway" "name" "fedward-gateway" "settings" .Values.gateway }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" $gateway | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "fedward.metadata" $gateway | nindent 2 }}
spec:
  # The privacy ledger and the audit log must have only one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "fedward.selector" $gateway | nindent 6 }}
  template:
    metadata: {{- include "fedward.podMetadata" (merge (dict "annotations" (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090")) $gateway) | nindent 6 }}
    spec:
      serviceAccountName: fedward-gateway
      automountServiceAccountToken: false
      {{- include "fedward.componentPod" $gateway | nindent 6 }}
      containers:
        - name: gateway
          {{- include "fedward.container" (dict "root" . "image" "gateway" "resources" .Values.gateway.resources) | nindent 10 }}
          args:
            - --state=/state
            - --audit=/audit
            - --tls=/tls
            - --operator-key=/operator/operator.pub
            - --listen=0.0.0.0:8443
            - --metrics=0.0.0.0:9090
          {{- with print (include "fedward.proxyEnv" .) (include "fedward.env" .Values.gateway) }}
          env: {{- . | nindent 12 }}
          {{- end }}
          ports:
            - {name: grpc, containerPort: 8443}
            - {name: metrics, containerPort: 9090}
          {{- include "fedward.probes" . | nindent 10 }}
          volumeMounts:
            - {name: state, mountPath: /state}
            - {name: audit, mountPath: /audit}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: operator, mountPath: /operator, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: state
          persistentVolumeClaim: {claimName: {{ include "fedward.gatewayClaim" (dict "root" . "volume" "state") }}}
        - name: audit
          persistentVolumeClaim: {claimName: {{ include "fedward.gatewayClaim" (dict "root" . "volume" "audit") }}}
        # The operator creates this Secret and this ConfigMap when the site joins the federation. Until then the pod waits.
        - name: tls
          secret: {secretName: fedward-gateway-tls, defaultMode: 0440}
        - name: operator
          configMap: {name: fedward-operator-key}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata: {{- include "fedward.metadata" $gateway | nindent 2 }}
spec:
  selector: {{- include "fedward.serviceSelector" $gateway | nindent 4 }}
  ports:
    - {name: grpc, port: 8443, targetPort: grpc, appProtocol: grpc}
    - {name: metrics, port: 9090, targetPort: metrics}
{{- range $volume := list "state" "audit" }}
{{- with index $.Values.gateway $volume }}
{{- if not .existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "fedward.metadata" (dict "root" $ "component" "gateway" "name" (printf "fedward-gateway-%s" $volume) "annotations" (include "fedward.keep" $ | fromYaml)) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources: {requests: {storage: {{ .size | quote }}}}
{{- end }}
{{- end }}
{{- end }}
