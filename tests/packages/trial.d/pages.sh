# Reads commands from the pages in docs, so that a job cannot differ from its page.

# The block number $3, or the first, below the heading $2 of the page $1. Without one it fails, or a job could pass without
# its commands. $language selects other blocks than `sh`, and the sed script $fill puts values in for placeholders.
block() {
    awk -v heading="$2" -v wanted="${3:-1}" -v language="${language:-sh}" '
        !below { below = $0 ~ "^#+ " heading "$"; next }
        indent && /^ *```$/ { exit }
        indent { print substr($0, indent) }
        $0 ~ "^ *```" language "$" && ++seen == wanted { indent = index($0, "`") }
    ' "docs/$1.md" | sed -E "s,(postgresql[/@])15\b,\1$PG,g; ${fill:-}" | grep .
}

# The command that begins with $2, from the running text of the page $1.
quoted() { tr '\n' ' ' < "docs/$1.md" | grep -oP "\`\K$2[^\`]*(?=\`)" | sed -E "1!d; s/ +/ /g; ${fill:-}"; }

latest_token() { grep -o 'tenure1-[^ "]*' target/trial.log | tail -n 1; }

# Runs the lines $2 on the machines $1 as a person would, until a comment names other machines. TOKEN stands for the latest
# join token. $top/session gets the commands and their output. $3 is the function that moves the applications when a comment
# says so. $after_step runs after each command, with its machine, and $options go after each `--adopt`.
type_lines() {
    local line machines=$1 n
    [ -n "$2" ]
    : > "$top/session"
    while read -r -u 4 line; do
        case $line in
            '# On each machine'*) machines='1 2 3' && continue ;;
            '# On a server'*) machines=1 && continue ;;
            '# On the new machine'* | '# On db-4'*) machines=4 && continue ;;
            '# On machine'*) machines=$(grep -o '[1-3]' <<< "$line") && continue ;;
            '# Now move your applications'*) ${3:-true}; continue ;;
        esac
        line=${line/--adopt/--adopt${options:+ $options}}
        for n in $machines; do
            { echo "db-$n# $line" && on "$n" "${line//TOKEN/$(latest_token)}" < /dev/null; } | tee -a "$top/session"
            ${after_step:-true} "$n"
        done
    done 4<<< "$2"
}

# `type_block MACHINES PAGE HEADING [NUMBER]`
type_block() { type_lines "$1" "$(block "${@:2}")"; }
# `follow PAGE HEADING [MOVE]` is for a block that names its machines.
follow() { type_lines 1 "$(block "$1" "$2")" "${@:3}"; }
set_up() { follow "$guide" 'Set it up' "$@"; }

# As `type_block`, but in one shell, for a block whose lines depend on each other. It takes one machine.
run_block() {
    local lines
    lines=$(block "${@:2}")
    echo "db-$1# $lines"
    on "$1" "set -e; cd ${directory:-/root}; ${lines//TOKEN/$(latest_token)}" < /dev/null | tee "$top/session"
}

# Fails if the page $1 has more than $3 blocks below the heading $2, because the job would then leave a step out.
has_no_more_blocks() { ! block "$1" "$2" $(($3 + 1)); }
