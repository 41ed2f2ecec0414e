# Runs the steps of `cargo xtask`: the `ci` tier for every change, and the `full` tier every week and on request.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:
    inputs:
      tier:
        description: The tier
        type: choice
        options: [ci, full]
      steps:
        description: Steps of the tier, separated by spaces. The default is all steps.

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The whole full tier exceeds the time limit of a job, so each of its steps gets its own job.
  plan:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    outputs:
      tier: ${{ steps.plan.outputs.tier }}
      selections: ${{ steps.plan.outputs.selections }}
    steps:
      - uses: actions/checkout@v4
      - id: plan
        shell: bash
        env:
          TIER: ${{ github.event_name == 'schedule' && 'full' || inputs.tier || 'ci' }}
          STEPS: ${{ inputs.steps }}
        run: |
          # The empty selection runs all steps of the ci tier.
          selections="\"$STEPS\""
          if [ "$TIER" = full ] && [ -z "$STEPS" ]; then
            selections+=$(cargo xtask full --list | awk '$2 == "full" { printf ",\"%s\"", $1 }')
          fi
          # The mutants exceed the time limit too. Their jobs have the selections mutants:SHARD.
          shards=$(printf '"mutants:%s/12",' {0..11})
          selections=${selections/'"mutants"'/${shards%,}}
          printf 'tier=%s\nselections=[%s]\n' "$TIER" "$selections" >>"$GITHUB_OUTPUT"

  checks:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        steps: ${{ fromJSON(needs.plan.outputs.selections) }}
    runs-on: ubuntu-24.04
    # The steps that mount file systems or create network namespaces need root.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    timeout-minutes: ${{ needs.plan.outputs.tier == 'full' && 360 || 90 }}
    steps:
      - uses: actions/checkout@v4
        with:
          # `released` builds programs from the commit of the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the steps
        shell: bash
        env:
          TIER: ${{ matrix.steps == '' && 'ci' || needs.plan.outputs.tier }}
          STEPS: ${{ matrix.steps }}
        run: |
          git config --global --add safe.directory "$PWD"
          [[ $STEPS != *:* ]] || export QUORATE_SHARD=${STEPS#*:}
          read -ra steps <<<"${STEPS%:*}"
          .ci/run "$TIER" "${steps[@]}"
      - name: Keep the time of each step and test
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: times-${{ strategy.job-index }}
          path: |
            target/xtask/times.txt
            target/nextest/*/junit.xml
          overwrite: true

  # The manual's two tutorials on Apple silicon, with the Bash, curl, date and sed of macOS.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Install Rust and timeout
        run: |
          rustup toolchain install 1.100 --profile minimal
          rustup default 1.100
          brew install coreutils
      - name: Run the tutorials
        run: cargo xtask full outside
