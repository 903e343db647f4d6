"""Runs `hvc` as a module, which is how hvcluster starts a console."""

from . import main

if __name__ == "__main__":
    main()
