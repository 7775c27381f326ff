# Three nodes in the namespace `aspen`. They need the Secret `aspen`; see ../README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: aspen
  namespace: aspen
data:
  # A new cluster forms only if all of these nodes are empty. When you add replicas, list them too.
  ASPEN_PEERS: aspen-0.aspen.aspen.svc,aspen-1.aspen.aspen.svc,aspen-2.aspen.aspen.svc
  ASPEN_SECRET_FILE: /etc/aspen/secret
---
apiVersion: v1
kind: Service
metadata:
  name: aspen
  namespace: aspen
spec:
  clusterIP: None
  # Nodes must resolve each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: aspen
  ports:
    - {name: node, port: 4001, protocol: UDP}
    - {name: discovery, port: 4002, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aspen
  namespace: aspen
spec:
  maxUnavailable: 1
  # While one node is down, the others are not ready, and must not be evicted.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: aspen
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: aspen
  namespace: aspen
spec:
  serviceName: aspen
  replicas: 3
  # No node is ready before the others have started. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Outlasts the cached DNS records of a pod's previous address, which clients may still use.
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: aspen
  template:
    metadata:
      labels:
        app.kubernetes.io/name: aspen
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: aspen
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: aspen
      containers:
        - name: aspen
          image: aspen
          imagePullPolicy: IfNotPresent
          args: [node, --data, /var/lib/aspen/node]
          envFrom:
            - configMapRef:
                name: aspen
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ASPEN_ADVERTISE
              value: $(POD_NAME).aspen.aspen.svc
          ports:
            - {name: node, containerPort: 4001, protocol: UDP}
            - {name: discovery, containerPort: 4002, protocol: UDP}
          livenessProbe:
            exec:
              command: [aspen, cluster, alive]
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec:
              command: [aspen, cluster, ready]
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: 1
          resources:
            requests: {cpu: "1", memory: 2Gi}
            # The node's memory budget is half of this limit.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/aspen}
            - {name: secret, mountPath: /etc/aspen, readOnly: true}
      volumes:
        - name: secret
          secret:
            secretName: aspen
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
