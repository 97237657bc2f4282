# What people type: `make demo`, `make test`, `make install`. Variables: PYTHON, PREFIX, DESTDIR.

# Debian's own Python: one from elsewhere that comes first on the PATH may lack a module or be too old.
PYTHON ?= /usr/bin/python3
PREFIX ?= /usr/local
BASH_COMPLETION ?= $(PREFIX)/share/bash-completion/completions
ZSH_COMPLETION ?= $(PREFIX)/share/zsh/site-functions
MANUAL ?= $(PREFIX)/share/man
DIST ?= build/dist

VENV := .venv
# Named after the Python, so that another one (an upgrade of Debian) makes the directory anew.
STAMP := $(VENV)/.stamp-$(shell $(PYTHON) -c 'import sys; print("%d.%d" % sys.version_info[:2])')
PACKAGES := src/ssi/host/packages.txt
XTERM := src/ssi/web/static/xterm
PYTEST := $(VENV)/bin/python -P -m pytest
RUN_TESTS := $(VENV)/bin/python -P tools/run_tests.py
# Clusters wait more than they compute: four at once keep two CPUs busy.
WORKERS ?= 4
# The soak keeps its nodes busy: beside other clusters it takes several times as long.
SOAK := tests/cluster/test_soak.py
SEED ?= 1
# The soak test sees a slow leak only after an hour.
MINUTES ?= 65
DISKS ?= 1
NODES ?= 3
HOSTS ?= 1
LINKS := ssi-start ssi-add ssi-rm ssi-stop ssi-ls
LIBRARY := $(PREFIX)/lib/ssi
# -P keeps the directory one happens to be in off the module path.
PIP := $(VENV)/bin/python -P -m pip --disable-pip-version-check --quiet

.NOTPARALLEL:
.PHONY: setup packages demo check check-hosts check-machines check-cluster check-slow soak fuzz bench test install package uninstall clean help

help:
	@echo 'make demo           set up, build, and show a cluster of three nodes at work'
	@echo 'make setup          install the Debian and Python packages that are missing'
	@echo 'make check          linters and unit tests: seconds'
	@echo 'make check-cluster  tests that boot virtual nodes'
	@echo 'make check-hosts    tests with nodes on other hosts, which are namespaces; for root'
	@echo 'make check-machines tests that install two machines in QEMU; for root'
	@echo 'make check-slow     many nodes, long series of faults, the packages'
	@echo 'make soak           all features at once under faults: SEED=$(SEED) MINUTES=$(MINUTES) DISKS=$(DISKS) NODES=$(NODES) HOSTS=$(HOSTS)'
	@echo 'make fuzz           the frames of porter, switch and launcher under sanitizers: SEED=$(SEED) MINUTES=$(MINUTES)'
	@echo 'make bench          measure, and rewrite bench/figures.md; ONLY=NAME repeats one bench'
	@echo 'make test           everything, from setting up to the last test'
	@echo 'make install        to PREFIX ($(PREFIX)); make uninstall removes it again'
	@echo 'make package        a wheel and a Debian package with the images inside, in $(DIST)'
	@echo 'make clean          remove what setting up and testing left in this directory'

# -- setting up --------------------------------------------------------------------------------

# Other users cannot write bytecode here, and each of their commands would compile the sources.
setup: packages $(STAMP) $(XTERM)
	@$(VENV)/bin/python -P -m compileall -q src

packages:
	@tools/install-packages $(PACKAGES) $(ALSO)

# All but `ssi web` works without xterm.js.
$(XTERM):
	-@PYTHONPATH=src $(PYTHON) -P tools/fetch_xterm.py $@

$(STAMP): pyproject.toml
	@echo 'Installing Python packages into $(VENV)'
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "$(PYTHON) is too old: 3.11 is needed")'
	@$(VENV)/bin/python -P -m pip --version >/dev/null 2>&1 || { rm -rf $(VENV); $(PYTHON) -m venv $(VENV); }
	@$(PYTHON) tools/requirements.py pyproject.toml dev >$(VENV)/requirements.txt
	@$(PIP) install --requirement $(VENV)/requirements.txt
	@touch $@

# -- showing -----------------------------------------------------------------------------------

demo: setup
	bin/ssi build all
	$(PYTHON) examples/demo.py

# -- testing -----------------------------------------------------------------------------------

check: $(STAMP)
	$(PYTEST) -m 'not slow' tests/lint tests/unit tests/simulation

check-hosts: ALSO = test
check-hosts: setup
	bin/ssi build all
	$(RUN_TESTS) tests/cluster/test_far_hosts.py -m 'not slow'

check-machines: ALSO = machines
check-machines: setup
	$(RUN_TESTS) tests/machines -x -m 'not slow'

check-cluster: $(STAMP)
	$(PYTEST) -m 'cluster and not slow and not hosts' tests

# Many kernels on few CPUs.
check-slow: ALSO = machines
check-slow: setup
	$(PYTEST) -m slow tests

soak: ALSO = $(if $(filter-out 1,$(HOSTS)),test)
soak: setup
	bin/ssi build all
	SOAK_SEED=$(SEED) SOAK_MINUTES=$(MINUTES) SOAK_DISKS=$(DISKS) SOAK_NODES=$(NODES) SOAK_HOSTS=$(HOSTS) \
		$(PYTEST) -qs $(SOAK)

fuzz: $(STAMP)
	FUZZ_SEED=$(SEED) FUZZ_MINUTES=$(MINUTES) $(PYTEST) -q tests/fuzz

bench: ALSO = test
bench: setup
	bin/ssi build all
	$(if $(filter localhost,$(or $(ONLY),localhost)),-$(VENV)/bin/python -m bench.older)
	$(VENV)/bin/python -m bench.table $(ONLY)

test: ALSO = test
test: setup
	bin/ssi doctor || true
	$(PYTEST) -n 2 --dist loadfile -m 'not slow' tests/lint tests/unit tests/simulation tests/fuzz tests/install
	bin/ssi build all
	$(RUN_TESTS) $(SOAK) --durations=1
	$(RUN_TESTS) tests/cluster --ignore=$(SOAK) -m 'not slow and not hosts' -n $(WORKERS) --dist loadfile --no-loadscope-reorder --durations=15

# -- installing --------------------------------------------------------------------------------

# The installation is laid out like the checkout and needs nothing of it. As root is usual here, and
# the checkout is a user's: nothing is written to it.
install: export PYTHONDONTWRITEBYTECODE = 1
install: $(STAMP) $(XTERM)
	tools/install $(PYTHON) '$(DESTDIR)' '$(LIBRARY)'
	install -d '$(DESTDIR)$(PREFIX)/bin' '$(DESTDIR)$(BASH_COMPLETION)' '$(DESTDIR)$(ZSH_COMPLETION)' '$(DESTDIR)$(MANUAL)'
	for name in ssi $(LINKS); do ln -sfn ../lib/ssi/bin/ssi '$(DESTDIR)$(PREFIX)/bin/'$$name; done
	bin/ssi completion bash >'$(DESTDIR)$(BASH_COMPLETION)/ssi'
	for name in $(LINKS); do ln -sfn ssi '$(DESTDIR)$(BASH_COMPLETION)/'$$name; done
	bin/ssi completion zsh >'$(DESTDIR)$(ZSH_COMPLETION)/_ssi'
	umask 022; PYTHONPATH=src $(VENV)/bin/python -P -m ssi.cli.manual '$(DESTDIR)$(MANUAL)'
	chmod 644 '$(DESTDIR)$(BASH_COMPLETION)/ssi' '$(DESTDIR)$(ZSH_COMPLETION)/_ssi'

package: setup
	bin/ssi build all
	PYTHONPATH=src $(VENV)/bin/python -P tools/package.py '$(DIST)'

uninstall:
	for name in ssi $(LINKS); do rm -f '$(DESTDIR)$(PREFIX)/bin/'$$name '$(DESTDIR)$(BASH_COMPLETION)/'$$name; done
	rm -f '$(DESTDIR)$(ZSH_COMPLETION)/_ssi'
	cd '$(DESTDIR)$(MANUAL)' 2>/dev/null || exit 0; rm -f man1/ssi.1 man1/ssi-*.1 man5/ssiuml.conf.5
	rm -rf '$(DESTDIR)$(LIBRARY)'

clean:
	rm -rf $(VENV) $(XTERM) .mypy_cache .ruff_cache .pytest_cache .hypothesis build
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
