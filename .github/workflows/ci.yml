# Runs the test commands. .ci/run installs the optional programs, and then runs the make target.
# The test suite needs Linux, so the jobs for Windows and macOS run the commands themselves.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5  # it reads .python-version
      - uses: mamba-org/setup-micromamba@v2  # for CSharpier
      - run: .ci/run  # make demo and make test in a bare container, then make test and make check

  test-system:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: [lab, containers, qemu, powershell, browser]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # the tests of an upgrade build an earlier commit
      - uses: actions/setup-python@v5  # it reads .python-version
      - run: .ci/run test-${{ matrix.part }}

  windows-zip:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5  # it reads .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: make windows-zip
      - name: Write the reports that Windows must reproduce
        run: |
          .venv/bin/hvc assess contoso --html dist/assess.html
          .venv/bin/hvc explain tests/analysis/explain/logs/owner-dies-disks-taken.log > dist/explain.txt
          .venv/bin/hvc sim run --json even-split-with-witness > dist/sim.txt
      - uses: actions/upload-artifact@v4
        with:
          name: windows-zip
          path: dist/

  windows:
    needs: windows-zip
    runs-on: windows-2025
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        from: [zip, source]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5  # it reads .python-version
      - uses: actions/download-artifact@v4
        with:
          name: windows-zip
          path: linux
      - if: matrix.from == 'zip'
        run: |
          Expand-Archive linux/*.zip "$env:RUNNER_TEMP/My tools"
          Add-Content $env:GITHUB_PATH "$env:RUNNER_TEMP/My tools/hvcluster"
      - if: matrix.from == 'source'
        run: python -m pip install .
      - name: Run the commands that need no lab
        run: |
          $PSNativeCommandUseErrorActionPreference = $true
          hvc --help
          hvc import tests\analysis\importer\cluster.json
          hvc check
          hvc assess contoso --html assess.html
          hvc explain tests\analysis\explain\logs\owner-dies-disks-tak*.log > explain.txt
          hvc sim run --json even-split-with-witness > sim.txt
          hvc sim explore --seeds 8 --minutes 1
          foreach ($report in 'assess.html', 'explain.txt', 'sim.txt') {
            git diff --no-index --ignore-cr-at-eol --exit-code "linux/$report" $report
          }
      - name: Check that PowerShell sessions are refused
        run: |
          hvc pwsh -c Get-Date
          exit [int] ($LASTEXITCODE -ne 4)

  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5  # it reads .python-version
      - run: make demo
      - run: echo "$PWD/.venv/bin" >> "$GITHUB_PATH"
      - name: Fail over in a lab
        run: |
          hvc new lab
          hvc up
          hvc kill HyperV-1
          hvc wait D1
          hvc start HyperV-1
          hvc freeze HyperV-3
          hvc thaw HyperV-3
          hvc down --purge
      - name: Run the commands that need no lab
        run: |
          hvc import tests/analysis/importer/cluster.json imported.toml
          hvc assess contoso --html assess.html
          hvc explain tests/analysis/explain/logs/owner-dies-disks-taken.log
          hvc sim explore --seeds 8 --minutes 1

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5  # it reads .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run nightly
      - name: Upload the failing scenarios and the logs
        if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: nightly
          path: build/nightly/
