# Lists a Makefile's targets. A line `##@ Title` starts a group, and `target: ## Summary; option; option` describes a target.
# With `-v everyday=1`, it lists only the summaries of the first two groups.

BEGIN {
  FS = ":[^#]*## "
  WIDTH = 80
  indent = everyday ? 14 : 24
}

/^##@ / {
  groups++
  if (everyday && groups > 2) exit
  printf "%s%s\n", (groups > 1 ? "\n" : ""), substr($0, 5)
}

/^[a-z0-9-]+:.*## / {
  description = $2
  if (everyday) sub(/;.*/, "", description)
  print_wrapped($1, description)
}

function print_wrapped(target, text,    words, count, i, line) {
  count = split(text, words, " ")
  line = sprintf("  %-" (indent - 2) "s%s", target, words[1])
  for (i = 2; i <= count; i++) {
    if (length(line) + 1 + length(words[i]) > WIDTH) {
      print line
      line = sprintf("%-" indent "s%s", "", words[i])
    } else {
      line = line " " words[i]
    }
  }
  print line
}
