package holdfast.lab;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;

/** The control port of a lab. */
record ControlPort(String url) {
  /** Sends a POST request, or a GET request if the body is null. */
  JsonObject call(String path, String body) {
    try {
      var http = (HttpURLConnection) URI.create(url + path).toURL().openConnection(Proxy.NO_PROXY);
      http.setRequestProperty("Connection", "close");
      if (body != null) {
        http.setDoOutput(true);
        http.getOutputStream().write(body.getBytes(UTF_8));
      }
      boolean isRefused = http.getResponseCode() != HttpURLConnection.HTTP_OK;
      try (var response = isRefused ? http.getErrorStream() : http.getInputStream()) {
        String text = new String(response.readAllBytes(), UTF_8);
        JsonObject fields = JsonParser.parseString(text).getAsJsonObject();
        if (isRefused) {
          throw new IllegalArgumentException(fields.get("error").getAsString());
        }
        return fields;
      }
    } catch (IOException error) {
      String remedy = "start a new one, and unset HOLDFAST_LAB if it is outdated";
      throw new UncheckedIOException("the lab at " + url + " has ended; " + remedy, error);
    }
  }
}
