# shellcheck shell=bash disable=SC2154 # cmtp-server/packaging/build sets the variables.
# The Debian packages.

# There are two packages, because a caller needs no system user, units or configuration.
make_debian() {
    local name package
    # dpkg-shlibdeps requires the control file of a source package.
    mkdir "$work/debian" && touch "$work/debian/control"
    for name in cmtp cmtpd; do
        add_program "$name" "$work/$name/usr" vendor-completions
        add_documents "$work/$name/usr/share/doc/$name"
    done
    add_node "$work/cmtpd"
    add_control cmtp-client/debian "$work/cmtp"
    add_control cmtp-server/debian "$work/cmtpd"
    rm -f "$out"/*.deb
    for name in cmtp cmtpd; do
        # Ubuntu's default is zstd, which Debian 11 can't read.
        # The default name of a pre-release has a tilde, which GitHub would change after the checksums are made.
        dpkg-deb --root-owner-group -Zxz --build "$work/$name" "$out/${name}_${version}_$(dpkg --print-architecture).deb" >/dev/null
    done
    check_packages
    for package in "$out"/*.deb; do
        echo "${package##*/} needs $(dpkg-deb --field "$package" Depends)"
        made+=("${package##*/}")
    done
}

add_documents() {
    gzip -9n <CHANGELOG.md | add "$1/changelog.gz"
    {
        printf 'MIT or Apache-2.0, at your option. Apache-2.0 is in /usr/share/common-licenses; this is MIT:\n\n'
        cat LICENSE-MIT
        printf '\nThe dependencies have their own licences:\n'
        cat "$work/licences"
    } | add "$1/copyright"
}

add_node() {
    local unit
    for unit in cmtpd.service cmtpd.socket cmtpd-door@.service; do
        # A unit begins with how to install it by hand.
        sed '1,/^$/d; s,/usr/local/,/usr/,' "cmtp-server/systemd/$unit" | add "$1/usr/lib/systemd/system/$unit"
    done
    mkdir -p "$1/etc/cmtpd"
    "$binaries/cmtpd" init "$1/etc/cmtpd/cmtpd.toml" 2>"$work/log" || fail "$(cat "$work/log")"
    # So that --config is all that commands have to be told.
    sed -i 's/^#data = /data = /' "$1/etc/cmtpd/cmtpd.toml"
    chmod 644 "$1/etc/cmtpd/cmtpd.toml"
}

add_control() {
    # Debian requires an address and the project has none. The domain .invalid is reserved and receives no mail.
    local libraries control maintainer="${DEBFULLNAME:-The CMTP authors} <${DEBEMAIL:-nobody@cmtp.invalid}>"
    cp -r "$1" "$2/DEBIAN"
    if [ -n "$release" ]; then
        # dpkg-shlibdeps would use this system's versions. check_glibc allows no other library.
        libraries="libc6 (>= $glibc)"
    else
        libraries=$(cd "$work" && dpkg-shlibdeps -O "$2"/usr/bin/*)
    fi
    sed -i "s/\${shlibs:Depends}/${libraries#shlibs:Depends=}/" "$2/DEBIAN/control"
    control=$(<"$2/DEBIAN/control")
    printf '%s\n' "${control/\$\{maintainer\}/"$maintainer"}" >"$2/DEBIAN/control"
    # A version such as 1.0.0-rc.1 comes before 1.0.0.
    printf '%s: %s\n' Version "${version/-/\~}" Architecture "$(dpkg --print-architecture)" \
        Installed-Size "$(du -sk "$2" | cut -f1)" >>"$2/DEBIAN/control"
    (cd "$2" && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)
}

check_packages() {
    local name file script units="$work/made/usr/lib/systemd/system"
    for name in cmtp cmtpd; do
        dpkg-deb --extract "$out/${name}_"*.deb "$work/made"
        [[ $(dpkg-deb --field "$out/${name}_"*.deb Maintainer) =~ ^[^\<]+\ \<[^\<@]+@[^\>]+\>$ ]] ||
            fail "$name: Maintainer is not NAME <ADDRESS>; check DEBFULLNAME and DEBEMAIL"
        for file in "bin/$name" "share/man/man1/$name.1.gz" "share/bash-completion/completions/$name" \
            "share/doc/$name/copyright" "share/doc/$name/changelog.gz"; do
            [ -s "$work/made/usr/$file" ] || fail "$name: /usr/$file is missing"
        done
    done
    for file in lib/systemd/system/cmtpd{.service,.socket,-door@.service} share/man/man1/cmtpd-door.1.gz; do
        [ -s "$work/made/usr/$file" ] || fail "cmtpd: /usr/$file is missing"
    done
    for script in cmtp-server/debian/p*; do
        sh -n "$script"
    done
    "$work/made/usr/bin/cmtpd" check-config "$work/made/etc/cmtpd/cmtpd.toml" >/dev/null
    if command -v systemd-analyze >/dev/null; then
        # The program is not installed here.
        sed -i "s,=/usr/bin/cmtpd,=$work/made/usr/bin/cmtpd," "$units"/*.service
        systemd-analyze verify --man=no "$units/cmtpd.service" "$units/cmtpd.socket" "$units/cmtpd-door@orders.service"
    fi
}
