apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    spec:
      containers:
        - name: weaveipam
          env:
            - name: WEAVEIPAM_KEYRING
              value: /etc/weaveipam-keys/keyring
          volumeMounts:
            - name: keys
              mountPath: /etc/weaveipam-keys
              readOnly: true
      volumes:
        - name: keys
          secret:
            secretName: weaveipam-keys
            defaultMode: 0400
