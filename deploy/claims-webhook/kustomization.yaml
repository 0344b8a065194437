# Refuses wrong pools of machines when they are applied.  Apply it after a file of deploy/claims:
#
#   kubectl apply -k deploy/claims-webhook
#
# Without it, the status of a pool says what is wrong.
resources:
  - webhook.yaml
