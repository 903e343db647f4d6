# Scrapes the compose project's console. For a local lab, use the address that `hvc console` prints, such as
# localhost:8088. For a real cluster, add the windows_exporter port of each node as a target.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: hvcluster
    static_configs:
      - targets: ["console:8088"]
