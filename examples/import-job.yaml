# Import a DICOM export from one volume into a dataset on another; see docs/how-to/dicom.md.
# Set the rules, the image and the claims dicom-export and liver-scans, then:
#   kubectl apply -n fedward -f examples/import-job.yaml
# To add new studies, delete only the Job, and apply this file again.
apiVersion: v1
kind: ConfigMap
metadata: {name: dicom-import}
data:
  rules.yaml: |
    channels:
      CT: {modality: CT}
    labels:
      liver: [Liver, liver_1, Leber]
---
# The key and the list of which patient is which case. Back it up, and never offer it as a dataset.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: dicom-import-state}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
# Network policies add up: the pod has no network only if no other policy selects it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: dicom-import}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: dicom-import}
  policyTypes: [Ingress, Egress]
---
apiVersion: batch/v1
kind: Job
metadata: {name: dicom-import}
spec:
  backoffLimit: 3  # a new pod resumes the import
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [1, 2]}
  template:
    metadata:
      # A service mesh must stay out, because its sidecar cannot become ready without a network.
      labels:
        app.kubernetes.io/name: dicom-import
        fedward.io/component: import
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations: {linkerd.io/inject: disabled}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: import
          image: registry.example.org/fedward/fedward-cli:0.14.0
          args: [data, import, /export, /dataset, --rules=/rules/rules.yaml, --state=/state, --workers=2]
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 8Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: export, mountPath: /export, readOnly: true}
            - {name: dataset, mountPath: /dataset}
            - {name: state, mountPath: /state}
            - {name: rules, mountPath: /rules, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: export
          persistentVolumeClaim: {claimName: dicom-export, readOnly: true}
        - name: dataset
          persistentVolumeClaim: {claimName: liver-scans}
        - name: state
          persistentVolumeClaim: {claimName: dicom-import-state}
        - name: rules
          configMap: {name: dicom-import}
        - name: tmp
          emptyDir: {}
