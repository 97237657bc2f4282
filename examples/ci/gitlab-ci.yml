# Add this job to .gitlab-ci.yml, and set one CI/CD variable of the project:
#   SSI_WHEEL  the wheel of ssi: a file in the repository, or a URL
fault-tests:
  image: python:3.15-slim
  timeout: 30 minutes
  # The cache keeps neither the holes of sparse files nor exact file times,
  # so tar packs the disk images.
  cache:
    key:
      prefix: ssi
      files: [ssi.toml]
    paths: [ssi-cache.tar]
  script:
    - pip install "${SSI_WHEEL:?set this variable to the wheel of ssi}" pytest
    - mkdir -p ~/.cache
    - if [ -e ssi-cache.tar ]; then tar -xf ssi-cache.tar -C ~/.cache; fi
    - pytest
    - tar -cf ssi-cache.tar --sparse --posix -C ~/.cache --exclude=ssi/work ssi
