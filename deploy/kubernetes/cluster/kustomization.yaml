# A cluster of three shards with a replica each, in the namespace that you name:
#
#   echo "REDISCLI_AUTH=$(openssl rand -hex 32)" > deploy/kubernetes/cluster/secret.env
#   kubectl apply -n orders -k deploy/kubernetes/cluster
#
# Clients take any pod as their seed: redis.orders.svc:6379. Read docs/kubernetes.md before you scale down.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, nodes.yaml, agent.yaml]
configMapGenerator:
  - name: redis
    files: [server.conf]
secretGenerator:
  - name: redis
    envs: [secret.env]
    options: {disableNameSuffixHash: true} # a new password is a rolling change by hand, not a restart
images:
  - name: gossamer # built by deploy/Containerfile; put the name of your registry here
    newName: gossamer
    newTag: "0.1.0" # a fixed tag: with `latest` every restart may pull another version
