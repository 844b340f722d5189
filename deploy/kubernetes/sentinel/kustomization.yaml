# A primary with two replicas, and three Sentinels that replace it, in the namespace that you name:
#
#   echo "REDISCLI_AUTH=$(openssl rand -hex 32)" > deploy/kubernetes/sentinel/secret.env
#   kubectl apply -n orders -k deploy/kubernetes/sentinel
#
# Clients ask the Sentinels, redis-sentinels.orders.svc:26379, for the primary `mymaster`. Everybody is known by name, not by address.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, servers.yaml, sentinels.yaml]
configMapGenerator:
  - name: redis
    files: [server.conf, sentinel.conf, start-server.sh, start-sentinel.sh]
secretGenerator:
  - name: redis
    envs: [secret.env]
    options: {disableNameSuffixHash: true} # a new password is a rolling change by hand, not a restart
images:
  - name: gossamer # built by deploy/Containerfile; put the name of your registry here
    newName: gossamer
    newTag: "0.1.0" # a fixed tag: with `latest` every restart may pull another version
