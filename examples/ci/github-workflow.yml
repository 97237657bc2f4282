# Save this file as .github/workflows/fault-tests.yml, and set one variable of the repository:
#   SSI_WHEEL  the wheel of ssi: a file in the repository, or a URL
name: Fault tests

on: [push, pull_request]

permissions:
  contents: read

jobs:
  fault-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      SSI_WHEEL: ${{ vars.SSI_WHEEL }}
    steps:
      - uses: actions/checkout@v5

      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"

      - name: Install ssi
        run: pip install "${SSI_WHEEL:?set this variable to the wheel of ssi}" pytest

      # The cache does not keep the holes of sparse files, so tar packs the disk images.
      - uses: actions/cache@v5
        id: cache
        with:
          path: ssi-cache.tar
          key: ssi-${{ hashFiles('ssi.toml', '**/ssi-*.whl') }}-${{ vars.SSI_WHEEL }}

      - name: Unpack the images
        if: steps.cache.outputs.cache-hit == 'true'
        run: mkdir -p ~/.cache && tar -xf ssi-cache.tar -C ~/.cache

      - name: Run the tests
        run: pytest

      - name: Pack the images
        if: steps.cache.outputs.cache-hit != 'true'
        run: tar -cf ssi-cache.tar --sparse --posix -C ~/.cache --exclude=ssi/work ssi
