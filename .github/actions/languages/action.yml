name: languages
description: Installs the versions of the languages that CONTRIBUTING.md names.
runs:
  using: composite
  steps:
    - shell: bash
      run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup default 1.100
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: 25
    - shell: bash
      working-directory: ${{ runner.temp }}
      run: |
        mvn --batch-mode --quiet dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin "-DoutputDirectory=$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-3.10.3/bin" >> "$GITHUB_PATH"
