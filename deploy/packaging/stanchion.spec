# Packages the files that ./dist has collected in the folder `root`.
Name: stanchion
Version: %{package_version}
Release: 1
Summary: Highly available key-value store, compatible with etcd
License: Apache-2.0
Requires(pre): shadow-utils
Provides: etcd = %{etcd_version}
Conflicts: etcd

%global debug_package %{nil}
%global _build_id_links none
%global __os_install_post %{nil}

%description
Stanchion stores configuration and coordinates services, locks and leader
elections. It takes over the data, the settings and the clusters of etcd.
This package contains the server, and its tools as etcdctl and etcdutl.

%install
cp -a %{root}/. %{buildroot}

%pre
[ "$1" -gt 1 ] || installs=yes
etcd_settings=/etc/etcd/etcd.conf
%include %{scripts}/setup.sh

%post
sed -n 's/^# //p' /etc/systemd/system/stanchion.service.d/refused.conf 2>/dev/null || :
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    [ "$1" -gt 1 ] || systemctl preset stanchion.service
fi >/dev/null 2>&1 || :

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now stanchion.service
fi >/dev/null 2>&1 || :

%postun
if [ "$1" -eq 0 ]; then
%include %{scripts}/remove.sh
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    # A member is ready when a majority runs, which may take any time.
    [ "$1" -eq 0 ] || systemctl --no-block try-restart stanchion.service
fi >/dev/null 2>&1 || :

%files
%dir /etc/stanchion
%config(noreplace) /etc/stanchion/stanchion.conf
/usr/bin/*
/usr/lib/systemd/system/*.service
%doc /usr/share/doc/stanchion
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/man/man1/*
