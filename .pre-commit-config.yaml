---
# The linters of ./run lint, except ansible-lint, which is slow. They are those of .venv, which ./run lint makes: nothing is fetched.
# Once in a clone: .venv/bin/pre-commit install
minimum_pre_commit_version: "4.0"
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/python devtools/lint.py "ruff check"
        language: system
        pass_filenames: false
        files: &python '\.pyi?$|^pyproject\.toml$'
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/python devtools/lint.py "ruff format"
        language: system
        pass_filenames: false
        files: *python
      - id: mypy
        name: mypy
        entry: .venv/bin/python devtools/lint.py mypy
        language: system
        pass_filenames: false
        files: *python
      - id: import-contracts
        name: import contracts
        entry: .venv/bin/python devtools/lint.py "import contracts"
        language: system
        pass_filenames: false
        files: *python
      - id: source-rules
        name: source rules
        entry: .venv/bin/python devtools/lint.py "source rules"
        language: system
        pass_filenames: false
        files: *python
      - id: links
        name: links
        entry: .venv/bin/python devtools/lint.py links
        language: system
        pass_filenames: false
        files: \.md$
      - id: word-budgets
        name: word budgets
        entry: .venv/bin/python devtools/lint.py "word budgets"
        language: system
        pass_filenames: false
        files: \.md$|^devtools/word_budgets\.toml$
      - id: yamllint
        name: yamllint
        entry: .venv/bin/python devtools/lint.py yamllint
        language: system
        pass_filenames: false
        files: '\.ya?ml$|^\.yamllint$'
      - id: shellcheck
        name: shellcheck
        entry: .venv/bin/python devtools/lint.py shellcheck
        language: system
        pass_filenames: false
        types: [shell]
