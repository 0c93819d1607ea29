FROM debian:bookworm-slim

RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        curl gunicorn python3-flask python3-psycopg2 \
    && rm -rf /var/lib/apt/lists/*

ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY shop shop
USER www-data
CMD ["gunicorn", "--bind=0.0.0.0:8000", "--workers=2", "--preload", "shop.web:create_app()"]
