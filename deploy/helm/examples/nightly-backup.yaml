# Saves a backup every night. Create the claim yourself, so that "helm uninstall" does not delete it. Its storage should
# not fail together with that of the replicas.
backup:
  claim: epaxos-backups
  schedule: "17 3 * * *"
  keep: 14
