module github.com/armon/go-metrics

go 1.26.0

require github.com/hashicorp/go-metrics v0.7.0
