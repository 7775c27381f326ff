# An application with the gateway as its sidecar. The pod does not have the cluster's secret. It
# needs the ConfigMap `aspen-ticket` and the Secret `app`; see ../README.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  namespace: aspen
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: app
  template:
    metadata:
      labels:
        app.kubernetes.io/name: app
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # A sidecar starts before the application, and stops after it.
        - name: gateway
          restartPolicy: Always
          image: aspen
          imagePullPolicy: IfNotPresent
          args: [gateway, --listen, "127.0.0.1:5432"]
          env:
            - name: ASPEN_CONNECT
              valueFrom:
                configMapKeyRef: {name: aspen-ticket, key: ticket}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      containers:
        # Replace this with your application. It has psql, with which you can try the gateway.
        - name: app
          image: postgres:17
          command: [sleep, infinity]
          env:
            - {name: PGHOST, value: 127.0.0.1}
            - {name: PGPORT, value: "5432"}
            - {name: PGUSER, value: app}
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef: {name: app, key: ticket}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
