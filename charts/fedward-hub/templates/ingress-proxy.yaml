{{- $proxy := dict "root" . "component" "ingress-proxy" "name" "fedward-ingress-proxy" "settings" .Values.ingressProxy }}
{{- $config := tpl (.Files.Get "files/nginx.conf") . }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "fedward.metadata" $proxy | nindent 2 }}
data:
  nginx.conf: | {{- $config | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" $proxy | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "fedward.metadata" $proxy | nindent 2 }}
spec:
  replicas: {{ .Values.ingressProxy.replicas }}
  selector:
    matchLabels: {{- include "fedward.selector" $proxy | nindent 6 }}
  template:
    metadata: {{- include "fedward.podMetadata" (merge (dict "annotations" (dict "fedward.io/checksum" (sha256sum $config))) $proxy) | nindent 6 }}
    spec:
      serviceAccountName: fedward-ingress-proxy
      automountServiceAccountToken: false
      {{- include "fedward.componentPod" $proxy | nindent 6 }}
      containers:
        - name: nginx
          {{- include "fedward.container" (dict "root" . "image" "ingressProxy" "resources" .Values.ingressProxy.resources) | nindent 10 }}
          command: [sh, -ec]
          args:
            # nginx does not start with an IPv6 address if the kernel has no IPv6. Without -e, it opens its default log file
            # before it reads the configuration.
            - |
              [ ! -e /proc/net/if_inet6 ] || ipv6='s/listen \(.*\)/&\nlisten [::]:\1/'
              servers=$(awk '$1 == "nameserver" {printf($2 ~ /:/ ? " [%s]" : " %s", $2)}' /etc/resolv.conf)
              sed -e "s/ NAMESERVERS/$servers/" -e "${ipv6:-}" /etc/nginx/nginx.conf >/tmp/nginx.conf
              exec nginx -e stderr -c /tmp/nginx.conf
          {{- with include "fedward.env" .Values.ingressProxy }}
          env: {{- . | indent 12 }}
          {{- end }}
          ports:
            - {name: tls, containerPort: 8443}
            - {name: health, containerPort: 8081}
          livenessProbe:
            tcpSocket: {port: health}
            periodSeconds: 20
            timeoutSeconds: 5
          readinessProbe:
            tcpSocket: {port: health}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: config, mountPath: /etc/nginx/nginx.conf, subPath: nginx.conf, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: fedward-ingress-proxy}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata: {{- include "fedward.metadata" (merge (dict "name" (include "fedward.serviceName" .) "annotations" .Values.ingressProxy.service.annotations) $proxy) | nindent 2 }}
spec:
  type: {{ .Values.ingressProxy.service.type }}
  {{- with include "fedward.trafficPolicy" . }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- if or (eq .Values.ingressProxy.service.type "LoadBalancer") .Values.ingressProxy.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- include "fedward.sourceRanges" . | nindent 4 }}
  {{- end }}
  selector: {{- include "fedward.serviceSelector" $proxy | nindent 4 }}
  ports:
    - name: tls
      port: {{ include "fedward.servicePort" . }}
      targetPort: tls
      {{- with .Values.ingressProxy.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "fedward.metadata" $proxy | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "fedward.selector" $proxy | nindent 6 }}
