"""A mock of a coordinator with a dashboard, because a real one would need Ray. It serves HTTPS on loopback."""

import socketserver
import ssl

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("access/coordinator/tls.crt", "access/coordinator/tls.key")


class Handler(socketserver.StreamRequestHandler):
    def read_head(self):
        first = self.rfile.readline()
        while self.rfile.readline().strip():
            pass
        return first

    def handle(self):
        if self.read_head().startswith(b"POST /dashboard/"):
            self.wfile.write(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: tidewater-bytes\r\n")
            self.wfile.write(b"tidewater-attempt: 1\r\n\r\n")
            self.read_head()
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello")
        self.rfile.read()


server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
print("ready:", server.server_address[1], flush=True)
server.serve_forever()
