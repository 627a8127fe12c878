# The shop with real servers, two instances of it, Prometheus and Grafana:
#
#   docker compose -f examples/shop/compose/compose.yaml up
#
# Shop: localhost:8081 and localhost:8082. Grafana, with the dashboard: localhost:3000.
services:
  shop-1: &shop
    image: golang:1.27
    working_dir: /src
    command: go run -C examples ./shop -addr :8080
    environment:
      REDIS_URL: redis://redis:6379
      DATABASE_URL: postgres://shop:shop@postgres/shop
    volumes: ["../../..:/src", "go:/root/.cache/go-build", "modules:/go/pkg/mod"]
    ports: ["127.0.0.1:8081:8080"]
    depends_on:
      postgres: {condition: service_healthy}
      redis: {condition: service_started}
  shop-2:
    <<: *shop
    ports: ["127.0.0.1:8082:8080"]
  redis:
    image: redis:7
    command: redis-server --save "" --maxmemory 256mb --maxmemory-policy allkeys-lru
  postgres:
    image: postgres:17
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: shop, POSTGRES_DB: shop}
    healthcheck: {test: pg_isready -U shop -h 127.0.0.1, interval: 1s, retries: 30}
  prometheus:
    image: prom/prometheus:v3.5.0
    volumes: ["./prometheus.yml:/etc/prometheus/prometheus.yml:ro", "../../../metrics/alerts.yml:/etc/prometheus/alerts.yml:ro"]
  grafana:
    image: grafana/grafana:12.1.0
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer, GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/dashboard.json}
    volumes:
      - ./datasource.yml:/etc/grafana/provisioning/datasources/datasource.yml:ro
      - ./dashboards.yml:/etc/grafana/provisioning/dashboards/dashboards.yml:ro
      - ../../../metrics/dashboard.json:/dashboards/dashboard.json:ro
    ports: ["127.0.0.1:3000:3000"]
volumes: {go: {}, modules: {}}
