version: 2
updates:
  # One pull request for both lock files, because the fuzz targets depend on the main package.
  - package-ecosystem: cargo
    directories: [/, /fuzz]
    schedule:
      interval: weekly
    commit-message:
      prefix: deps
    groups:
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/tools]
    schedule:
      interval: monthly
    commit-message:
      prefix: ci
