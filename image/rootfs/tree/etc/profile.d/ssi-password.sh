# The password that root has in a new image is known to everybody: the first login chooses another.
if [ -t 0 ] && [ -r /usr/lib/ssi/known-password ] &&
    cut -d: -f1,2 /etc/shadow | grep -qxFf /usr/lib/ssi/known-password; then
    echo "Everybody knows root's password: choose another."
    trap : INT
    passwd || exit
    trap - INT
fi
