name: Run as root
description: Runs a command with the tools of the tests. It runs as root, because some tests mount disks.
inputs:
  command:
    description: A line for bash
    required: true
  python:
    description: The version of Python
    default: "3.11"
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        # The last one is the default. scripts/test-elsewhere needs another.
        python-version: |
          3.14
          ${{ inputs.python }}
    - uses: mamba-org/setup-micromamba@v2
    - shell: bash
      env:
        COMMAND: ${{ inputs.command }}
      run: sudo --preserve-env env "PATH=$PATH" bash -c "$COMMAND"
