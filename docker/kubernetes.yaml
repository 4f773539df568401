# Three nodes that form one cluster by themselves: kubectl apply -f docker/kubernetes.yaml
# Clients inside Kubernetes bootstrap from ottla:9092. Each broker advertises its pod's DNS name.
apiVersion: v1
kind: Service
metadata:
  name: ottla
  labels: {app: ottla}
spec:
  selector: {app: ottla}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
---
# The pods' DNS names. They resolve before the pods are ready, because nodes must find each other first.
apiVersion: v1
kind: Service
metadata:
  name: ottla-nodes
  labels: {app: ottla}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: ottla}
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
---
# Evict one node at a time, so that a majority remains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ottla}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
spec:
  serviceName: ottla-nodes
  replicas: 3
  # A node is ready once the cluster has formed, which takes all three.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: ottla}
  template:
    metadata:
      labels: {app: ottla}
    spec:
      # Longer than a node takes to transfer its leaderships.
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 1000, runAsGroup: 0, fsGroup: 0}
      # Do not inject service environment variables.
      enableServiceLinks: false
      containers:
        - name: ottla
          image: ottla
          # The default for an image without a tag would ignore one that was loaded into the nodes.
          imagePullPolicy: IfNotPresent
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes 1.28 and later.
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@ottla-0.ottla-nodes:9093,1@ottla-1.ottla-nodes:9093,2@ottla-2.ottla-nodes:9093
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD).ottla-nodes.$(NAMESPACE).svc:9092"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9644}
          # Both respond during startup: a node that recovers its logs or waits for peers is live but not ready.
          livenessProbe:
            httpGet: {path: /livez, port: 9644}
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: 9644}
            periodSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
