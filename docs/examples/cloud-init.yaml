#cloud-config
# User data for a launch template: installs Tradewind, fetches the group's token and starts a node.
# Replace the package's URL and checksum, the seed's name, and the command that reads the secret.
# Do not put the token itself here, because every process on the machine can read user data.
write_files:
  - path: /etc/tradewind/node
    content: |
      TRADEWIND_LISTEN=:80
      TRADEWIND_LISTEN_TLS=:443
      TRADEWIND_SEED=http://edge-fra.internal:7500
runcmd:
  - |
    set -eu
    curl --fail --silent --show-error --retry 5 --output /run/tradewind.deb \
      https://packages.example.com/tradewind.deb
    echo "PACKAGE_SHA256  /run/tradewind.deb" | sha256sum --check
    apt-get install --yes -o DPkg::Lock::Timeout=120 /run/tradewind.deb
    rm /run/tradewind.deb

    umask 077
    mkdir -p /etc/credstore
    aws secretsmanager get-secret-value --secret-id tradewind/edge-fra \
      --query SecretString --output text >/etc/credstore/tradewind.join-token
    systemctl enable --now --no-block tradewind-node
