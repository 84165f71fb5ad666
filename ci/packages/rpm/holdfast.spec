# ci/package defines `package_version`, `tree` and `day`. The programs are built and stripped already.
%global __os_install_post %{nil}
%global _build_id_links none
%global _buildhost reproducible
%global clamp_mtime_to_source_date_epoch 1
%global use_source_date_epoch_as_buildtime 1

Name: holdfast
Version: %{package_version}
Release: 1
Summary: An etcd v3 server and its tools
License: Apache-2.0
Group: Applications/Databases
Packager: The Holdfast developers
Requires(pre): /usr/sbin/useradd
Requires(post): /usr/sbin/update-alternatives
Requires(postun): /usr/sbin/update-alternatives

%description
Holdfast is a small, strongly consistent key-value store for configuration,
service discovery, locks and leader election, and the store of Kubernetes. It
takes the flags, variables and clients of etcd.

%install
mkdir -p %{buildroot}/var/lib/holdfast
cp -a %{tree}/. %{buildroot}

%pre
getent passwd holdfast > /dev/null ||
    useradd --system --user-group --home-dir /var/lib/holdfast --no-create-home --shell /sbin/nologin holdfast

%post
# The names of etcd's programs, unless etcd has them.
for name in etcd etcdctl etcdutl; do
    [ -e /usr/bin/$name ] && [ ! -L /usr/bin/$name ] ||
        update-alternatives --install /usr/bin/$name $name /usr/bin/holdfast${name#etcd} 10 > /dev/null
done
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now holdfast.service || :
fi

%postun
if [ "$1" = 0 ]; then
    for name in etcd etcdctl etcdutl; do
        [ ! -L /usr/bin/$name ] || update-alternatives --remove $name /usr/bin/holdfast${name#etcd} > /dev/null 2>&1 || :
    done
elif [ -d /run/systemd/system ]; then
    if systemctl --quiet is-active holdfast.service &&
        systemctl show --property StatusText holdfast.service | grep -q 'majority needs'; then
        echo "holdfast: not restarted, because another member is down: when it is back, run 'systemctl restart holdfast'" >&2
    else
        # A member may wait for the others, which must not block the upgrade.
        systemctl try-restart --no-block holdfast.service || :
    fi
fi

%files
%config(noreplace) /etc/default/holdfast
/usr/bin/*
/usr/lib/systemd/system/holdfast.service
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/holdfast
%doc /usr/share/man/man1/*
%license /usr/share/licenses/holdfast
%dir %attr(0700, holdfast, holdfast) /var/lib/holdfast

%changelog
* %{day} The Holdfast developers - %{version}-1
- Version %{version}.
