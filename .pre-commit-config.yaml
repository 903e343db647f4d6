# `make hooks` installs these. They run the pinned tools from .venv.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: style
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, pyi]
      - id: csharpier
        name: format C#
        entry: tools/csharpier.sh format
        language: system
        pass_filenames: false
        files: \.cs$
      - id: mypy
        name: types
        entry: .venv/bin/mypy
        language: system
        pass_filenames: false
        types_or: [python, pyi]
      - id: import-contracts
        name: import contracts
        entry: .venv/bin/lint-imports --no-logo
        language: system
        pass_filenames: false
        types: [python]
      - id: repository-rules
        name: repository rules
        entry: .venv/bin/python -m pytest -q tests/repo/test_tidy.py tests/repo/test_imports.py
        language: system
        pass_filenames: false
      - id: generated-code
        name: generated code is current
        entry: .venv/bin/python protos/generate.py --check
        language: system
        pass_filenames: false
        files: ^protos/
