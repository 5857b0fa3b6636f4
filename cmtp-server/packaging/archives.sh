# shellcheck shell=bash disable=SC2154 # cmtp-server/packaging/build sets the variables.
# The tar archives, verify.html, and the files that all packages share. This also runs with macOS's Bash 3.2 and BSD tools.

# An archive has the layout of /usr/local.
make_archives() {
    local name folder doc
    rm -f "$out"/*.tar.gz
    for name in "${programs[@]}"; do
        folder=$name-$version-$machine-$system doc=$work/$name-$version-$machine-$system/share/doc/$name
        add_program "$name" "$work/$folder" site-functions
        mkdir -p "$doc"
        cp LICENSE-APACHE LICENSE-MIT CHANGELOG.md "$doc"
        cp "$work/licences" "$doc/THIRD-PARTY-LICENSES"
        [ "$name" != cmtpd ] || cp -R cmtp-server/systemd "$doc"
        chmod -R u=rwX,go=rX "$work/$folder"
        # Without entries for directories, extraction keeps the modes of existing ones.
        (cd "$work" && find "$folder" -type f | LC_ALL=C sort | tar_as_root -cf - -T -) | gzip -9n >"$out/$folder.tar.gz"
        made+=("$folder.tar.gz")
    done
}

tar_as_root() {
    if [ "$system" = macos ]; then
        COPYFILE_DISABLE=1 /usr/bin/tar --uid 0 --gid 0 --numeric-owner --no-xattrs "$@"
    else
        tar --owner 0 --group 0 --numeric-owner "$@"
    fi
}

make_page() {
    rm -f "$out/verify.html"
    "$binaries/cmtp" verify --page "$out/verify.html" >"$work/log" 2>&1 || fail "$(cat "$work/log")"
    chmod 644 "$out/verify.html"
    made+=(verify.html)
}

# add_program NAME PREFIX ZSH-FOLDER: installs a program with its man pages and completions.
add_program() {
    local name=$1 program="$binaries/$1" share="$2/share"
    [ "$("$program" --version)" = "$name $version" ] || fail "$program is not version $version"
    mkdir -p "$2/bin"
    install -m 755 "$program" "$2/bin"
    [ "$system" = macos ] || strip "$2/bin/$name"
    "$program" man "$share/man/man1" >/dev/null
    gzip -9n "$share"/man/man1/*
    "$program" completions bash | add "$share/bash-completion/completions/$name"
    "$program" completions zsh | add "$share/zsh/$3/_$name"
    "$program" completions fish | add "$share/fish/vendor_completions.d/$name.fish"
}

# licences CARGO-OPTION…: prints the licences of the dependencies, each text once. Most require distribution with the program.
licences() {
    local crate version licence file first registry="${CARGO_HOME:-$HOME/.cargo}/registry/src"
    mkdir "$work/texts"
    cargo tree --locked "$@" --edges normal --prefix none --format '{p} ({l})' | sed 's/ (\*)$//' |
        grep -vE '^(cmtp-|$)' | LC_ALL=C sort -u |
        while read -r crate version licence; do
            printf '\n== %s %s %s\n' "$crate" "${version#v}" "${licence#(proc-macro) }"
            find "$registry"/*/"$crate-${version#v}" -type f ! -name '*.rs' \
                \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) | LC_ALL=C sort |
                while read -r file; do
                    first=$work/texts/$(sha256 - <"$file")
                    if [ -e "$first" ]; then
                        echo "${file##*/}: as of $(<"$first")"
                    else
                        echo "$crate" >"$first"
                        cat "$file"
                    fi
                done
        done
}

sha256() {
    if [ "$system" = macos ]; then shasum -a 256 "$@"; else sha256sum "$@"; fi
}

# add FILE: writes standard input to a file, and creates its directory.
add() {
    mkdir -p "${1%/*}"
    cat >"$1"
}
