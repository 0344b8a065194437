# The API server asks weaveipam-controller before it stores pools and claims of machines.
#
# The controller creates the certificate, and renews it.  Applying this file again keeps it.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: weaveipam-webhook
  labels:
    app.kubernetes.io/name: weaveipam-webhook
webhooks:
  - name: pools.claims.weaveipam.io
    admissionReviewVersions: [v1]
    sideEffects: None
    # While no controller answers, all changes are allowed.  Otherwise Clusters could not be created, moved or
    # deleted meanwhile.  A wrong pool does little harm: its status says what is wrong, and no address is
    # given twice.
    failurePolicy: Ignore
    # Large pools: the controller reads all their addresses.
    timeoutSeconds: 10
    clientConfig:
      service:
        name: weaveipam-webhook
        namespace: kube-system
        path: /validate
    rules:
      - apiGroups: [ipam.cluster.x-k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources:
          - inclusterippools
          - globalinclusterippools
          - inclusterprefixpools
          - globalinclusterprefixpools
      - apiGroups: [ipam.metal3.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [ippools]
  - name: claims.claims.weaveipam.io
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    # Machines must not wait long for their claims if a controller is unreachable.
    timeoutSeconds: 2
    clientConfig:
      service:
        name: weaveipam-webhook
        namespace: kube-system
        path: /validate
    rules:
      - apiGroups: [ipam.metal3.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [ipclaims]
---
apiVersion: v1
kind: Service
metadata:
  name: weaveipam-webhook
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-webhook
spec:
  selector:
    app.kubernetes.io/name: weaveipam-controller
  ports:
    - name: webhook
      port: 443
      targetPort: 6787
---
# The certificate and its key.  The controller must not create it: with that right, it could ask for a Secret
# that Kubernetes fills with the token of any account in this namespace.
apiVersion: v1
kind: Secret
metadata:
  name: weaveipam-webhook
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-webhook
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-webhook
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-webhook
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [weaveipam-webhook]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-webhook
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-webhook
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-webhook
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-webhook
  labels:
    app.kubernetes.io/name: weaveipam-webhook
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [weaveipam-webhook]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-webhook
  labels:
    app.kubernetes.io/name: weaveipam-webhook
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-webhook
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
