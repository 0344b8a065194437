# weaveipam-controller validates machine pools and claims before the API server stores them.
#
# The controller creates and renews the certificate. Reapplying this file does not overwrite it.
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
    # Allow all changes while no controller responds, because Clusters could otherwise not be created, moved
    # or deleted. An invalid pool does little harm: its status reports the error, and it cannot cause
    # duplicate IPs.
    failurePolicy: Ignore
    # Allows for large pools, because the controller reads all their addresses. It must stay well below the
    # controller's own timeout, or an unreachable webhook would fail the controller's changes to pools.
    timeoutSeconds: 5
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
    # Keep this short, so that an unreachable controller does not delay machine claims.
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
# The webhook's certificate and key. The controller must not be allowed to create Secrets, because it could
# then obtain the token of any ServiceAccount in this namespace.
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
