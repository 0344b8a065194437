# A validating webhook that rejects invalid machine pools. Apply it after a file from deploy/claims:
#
#   kubectl apply -k deploy/claims-webhook
#
# Without the webhook, errors are reported in the pool's status.
resources:
  - webhook.yaml
