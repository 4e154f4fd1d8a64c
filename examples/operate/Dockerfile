# Build from the repository root: docker build -f examples/operate/Dockerfile -t quorate .
FROM python:3.15-slim AS host
RUN --mount=target=/source pip install --no-cache-dir "/source[fast,cli]"
RUN useradd --uid 7400 --user-group quorate && install -d -m 700 -o quorate -g quorate /data
USER 7400:7400
EXPOSE 7400 7501
ENTRYPOINT ["quorate"]

# With --target service: an application that embeds a host.
FROM host AS service
COPY examples/embed/service.py /app/service.py
ENTRYPOINT ["python", "/app/service.py"]

# The last stage is the default.
FROM host
