# Runs the steps of `cargo xtask`: the `ci` tier for every change, and the `full` tier on request.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      tier:
        description: The tier
        type: choice
        options: [ci, full]
      steps:
        description: Steps of the tier, separated by spaces. The whole full tier exceeds the time limit of a job.

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    # The steps that mount file systems or create network namespaces need root.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    timeout-minutes: ${{ inputs.tier == 'full' && 360 || 60 }}
    steps:
      - uses: actions/checkout@v4
        with:
          # `released` builds programs from the commits of the releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the steps
        shell: bash
        env:
          TIER: ${{ inputs.tier || 'ci' }}
          STEPS: ${{ inputs.steps }}
        run: |
          git config --global --add safe.directory "$PWD"
          read -ra steps <<<"$STEPS"
          .ci/run "$TIER" "${steps[@]}"
