# A web server behind a LoadBalancer Service, for the quick start.
apiVersion: v1
kind: Pod
metadata:
  name: hello
  labels: {app: hello}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: web
      image: docker.io/library/busybox:1
      command: [sh, -c, "echo hello > index.html; exec httpd -f"]
---
apiVersion: v1
kind: Service
metadata:
  name: hello
spec:
  type: LoadBalancer
  selector: {app: hello}
  ports: [{port: 80}]
