version: "2"
run:
  timeout: 10m
  build-tags: [upgrade, recipe, picture]
linters:
  default: none
  enable:
    - bodyclose
    - errcheck
    - errorlint
    - forbidigo
    - funlen
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unused
  settings:
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Conn).SetDeadline
        - (*google.golang.org/grpc.ClientConn).Close
    staticcheck:
      # QF1001: De Morgan's law reads better only sometimes. ST1000, ST1020-22: revive says the same.
      checks: [all, -QF1001, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
    funlen:
      lines: 70
      statements: -1
      ignore-comments: true
    forbidigo:
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick|Sleep)$
          msg: the state machine never reads a clock
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: error-strings
        - name: receiver-naming
        - name: unreachable-code
        - name: context-as-argument
    misspell:
      locale: UK
      ignore-rules: [organizes, mosquitto] # The names of a reference type in Part 3 and of a broker.
  exclusions:
    generated: strict
    rules:
      - path-except: ^fsm/
        linters: [forbidigo]
      - path: _test\.go
        linters: [funlen, errcheck, bodyclose]
formatters:
  enable: [gofmt]
