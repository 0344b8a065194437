# The controller, with a daemon as a sidecar. The two replicas elect a leader. They need no persistent volume,
# because a new leader reads the allocated addresses from the Kubernetes resources.
#
# The names are the same as in deploy/kubernetes, so applying one of the two controllers replaces the other.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # `create` and `patch` let the controller create a missing Lease, because Argo CD does not apply Leases.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [weaveipam-controller]
    verbs: [get, update, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-controller
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-controller
  template:
    metadata:
      annotations:
        # Its volumes hold only temporary data, so the pod must not block a scale-down.
        cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
      labels:
        app.kubernetes.io/name: weaveipam-controller
        weaveipam.io/install-mode: controller-only  # contradicts the selector of an add-on
    spec:
      serviceAccountName: weaveipam-controller
      # No priority class, because GKE allows critical ones only in kube-system, and this pod can run
      # elsewhere.
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
        - key: node-role.kubernetes.io/master
          operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: weaveipam-controller
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: controller
          image: weaveipam:0.14.0
          args:
            - controller
            - --only-claims
            # For sites with overlapping subnets, add --address-spaces=namespace or =pool.
            - --http=[$(POD_IP)]:6786
            - --log-format=json
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          startupProbe:
            httpGet:
              port: 6786
              path: /healthz
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              port: 6786
              path: /healthz
            initialDelaySeconds: 10
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 10m
              memory: 128Mi
            limits:
              memory: 512Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: run
              mountPath: /run/weaveipam
        # This daemon is private to the pod, and has no peers.
        - name: daemon
          image: weaveipam:0.14.0
          args:
            - agent
            - --name=$(POD_NAME)
            - --bind=127.0.0.1:6783
            - --http=[$(POD_IP)]:6784
            - --http-public
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          startupProbe:
            httpGet:
              port: 6784
              path: /healthz
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              port: 6784
              path: /healthz
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              port: 6784
              path: /readyz
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 10m
              memory: 96Mi
            limits:
              memory: 256Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: run
              mountPath: /run/weaveipam
            - name: state
              mountPath: /var/lib/weaveipam
      volumes:
        - name: run
          emptyDir: {}
        - name: state
          emptyDir: {}
