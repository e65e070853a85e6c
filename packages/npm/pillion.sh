#!/bin/sh
# The npm package's `pillion` command. The program replaces this shell, so it gets each signal exactly once.
program=$(node -e '
  try {
    console.log(require(path.dirname(fs.realpathSync(process.argv[1]))).executable());
  } catch (error) {
    console.error("error:", error.message);
    process.exitCode = 1;
  }' "$0") || exit
exec "$program" "$@"
