apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: quorate}
  ports: [{name: http, port: 8080}]
